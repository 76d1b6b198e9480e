//! `Subscribe`: the broker acts as the consumer group member, so a client needs only gRPC stubs.
//!
//! ```text
//! heartbeats ─> assignment ─> pullers ─> chunks ─> session ─> records ─> client
//!                                                     ^                    │
//!                                commits <────────────┴─── acks, credit ───┘
//! ```
//! One task owns all the state of a subscription. It is an ordinary client of the group's
//! coordinator and of the partition leaders, so any broker can run it.

mod held;
mod membership;
mod puller;
mod session;

use futures_util::StreamExt;
use futures_util::stream::{Stream, unfold};
use tidelog_proto::v1::offset_spec::Spec;
use tidelog_proto::v1::subscribe_request::Request as ClientRequest;
use tidelog_proto::v1::{Error, OffsetBound, SubscribeOpen, SubscribeRequest, SubscribeResponse};
use tidelog_types::ErrorCode;
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;
use tonic::{Status, Streaming};

use super::super::{Api, invalid};
use super::group_name;
use crate::access::{Operation, Resource};
use crate::budget::Loan;
use crate::counters::Place;
use crate::limits;
use session::Session;

/// The maximum number of responses queued for HTTP/2.
const RESPONSES_MAX: usize = 1;

/// A response and its memory reservation, which is held until HTTP/2 has sent the response.
type Sent = (Result<SubscribeResponse, Status>, Option<Loan>);

/// Opens a subscription. The first request must name the group and the topics.
pub(super) async fn open(
    api: Api,
    mut requests: Streaming<SubscribeRequest>,
    call_permit: Place,
) -> Result<impl Stream<Item = Result<SubscribeResponse, Status>> + Send + 'static, Status> {
    let first = timeout(limits::SUBSCRIBE_OPEN_TIMEOUT, requests.next()).await;
    let first = first.map_err(|_| {
        let message = "timed out waiting for the first request of the subscription";
        Error::new(ErrorCode::RequestTimedOut, message)
    })?;
    let Some(ClientRequest::Open(open)) = first.transpose()?.and_then(|first| first.request) else {
        return Err(invalid("the first request of a subscription must be an `open` request").into());
    };
    let start = check(&api, &open)?;
    let subscriptions = &api.core.counters.subscriptions;
    let subscription_permit =
        subscriptions.enter(limits::SUBSCRIPTIONS_MAX as u64).ok_or_else(|| {
            let message =
                "too many subscriptions on this broker: retry later or use another broker";
            Error::new(ErrorCode::ResourceExhausted, message).with_retry_after(limits::RETRY_AFTER)
        })?;
    let (responses, stream) = mpsc::channel(RESPONSES_MAX);
    let (joined, join) = oneshot::channel();
    let session = Session::new(api, open, start, responses.clone());
    // Join inside the spawned task, so that a cancelled call still leaves the group.
    tokio::spawn(async move {
        let _permits = (call_permit, subscription_permit);
        if let Err(error) = session.run(requests, joined).await {
            // The client may have disconnected.
            let _ = responses.send((Err(error.into()), None)).await;
        }
    });
    let ended = |_| Error::new(ErrorCode::BrokerNotAvailable, "the subscription has ended");
    join.await.map_err(ended)??;
    // Release a response's reservation when HTTP/2 asks for the next one: it has been sent by then.
    Ok(unfold((stream, None), |(mut stream, loan): (mpsc::Receiver<Sent>, Option<Loan>)| async {
        drop(loan);
        let (response, loan) = stream.recv().await?;
        Some((response, (stream, loan)))
    }))
}

/// Validates and authorizes the request, and returns its start policy.
fn check(api: &Api, open: &SubscribeOpen) -> Result<Spec, Error> {
    let group = group_name(&open.group_id)?;
    api.allow(Operation::Read, Resource::Group(group.as_str()))?;
    let Some(subscription) = &open.subscription else {
        return Err(invalid("subscription is missing: set topics or a topic pattern"));
    };
    for topic in &subscription.topics {
        api.allow(Operation::Read, Resource::Topic(topic))?;
    }
    let start = open.start.and_then(|start| start.spec);
    match start {
        Some(Spec::Bound(bound)) if bound != i32::from(OffsetBound::Unspecified) => {
            Ok(Spec::Bound(bound))
        }
        Some(Spec::TimeMs(time)) => Ok(Spec::TimeMs(time)),
        _ => Err(invalid("start is missing: set a bound (earliest or latest) or a time")),
    }
}
