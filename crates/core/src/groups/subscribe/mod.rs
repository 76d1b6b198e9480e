//! `Subscribe`: the broker acts as the consumer group member, so a client needs only gRPC stubs.
//!
//! ```text
//! heartbeats ─> assignment ─> pullers ─> chunks ─> subscriber ─> records ─> client
//!                                                     ^                    │
//!                                commits <────────────┴─── acks, credit ───┘
//! ```
//! One task owns all the state of a subscription. It is an ordinary client of the group's
//! coordinator and of the partition leaders, so any broker can run it.

mod demand;
mod membership;
mod owned;
mod puller;
mod task;

use futures_util::StreamExt;
use futures_util::stream::{BoxStream, unfold};
use tidelog_metadata::RACK_BYTES_MAX;
use tidelog_proto::v1::offset_spec::Spec;
use tidelog_proto::v1::{Error, OffsetBound, SubscribeOpen, SubscribeRequest, SubscribeResponse};
use tidelog_types::ErrorCode;
use tokio::sync::{mpsc, oneshot};

use crate::Session;
use crate::auth::{Operation, Resource};
use crate::limits::budget::Reservation;
use crate::request::{at_most, group_name, invalid, isolation};
use crate::security::call_limits::Class;
use task::Subscriber;

/// The maximum number of a subscription's responses that may wait for HTTP/2 to send them.
const RESPONSES_MAX: usize = 1;

/// A response and its memory reservation, which is held until the front end has sent the response.
type Sent = (Result<SubscribeResponse, Error>, Option<Reservation>);

/// The requests that follow the one that opened the subscription.
type Requests = BoxStream<'static, SubscribeRequest>;

impl Session {
    /// Joins a consumer group on the caller's behalf, and streams the records of the assigned
    /// partitions. The subscription ends when the `requests` stream ends.
    ///
    /// # Errors
    /// If the request is invalid or unauthorized, or the member cannot join.
    pub async fn subscribe(
        &self,
        open: SubscribeOpen,
        requests: Requests,
    ) -> Result<BoxStream<'static, Result<SubscribeResponse, Error>>, Error> {
        let start = check(self, &open)?;
        let permits = (self.admit(Class::Group)?, self.admit_subscription()?);
        let (responses, stream) = mpsc::channel(RESPONSES_MAX);
        let (joined, join) = oneshot::channel();
        // Join the group inside the spawned task. If this call is cancelled, the task keeps running
        // and removes the member from the group again.
        Subscriber::new(self.clone(), open, start, responses).spawn(requests, joined, permits);
        let ended = |_| Error::new(ErrorCode::BrokerNotAvailable, "the subscription has ended");
        join.await.map_err(ended)??;
        // Each response comes with a memory reservation. Keep the reservation until HTTP/2 polls
        // the stream for the following response, which shows that the earlier response has been
        // sent.
        Ok(unfold(
            (stream, None),
            |(mut stream, memory): (mpsc::Receiver<Sent>, Option<Reservation>)| async {
                drop(memory);
                let (response, memory) = stream.recv().await?;
                Some((response, (stream, memory)))
            },
        )
        .boxed())
    }
}

/// Validates and authorizes the request. Returns where to start in a partition that has no
/// committed offset.
fn check(session: &Session, open: &SubscribeOpen) -> Result<Spec, Error> {
    let group = group_name(&open.group_id)?;
    session.authorize(Operation::Read, Resource::Group(group.as_str()))?;
    isolation(open.isolation)?;
    at_most(open.rack.len(), RACK_BYTES_MAX, "bytes in a rack")?;
    let Some(subscription) = &open.subscription else {
        return Err(invalid("subscription is missing: set topics or a topic pattern"));
    };
    for topic in &subscription.topics {
        session.authorize(Operation::Read, Resource::Topic(topic))?;
    }
    match open.start.and_then(|start| start.spec) {
        Some(Spec::Bound(bound)) if bound != i32::from(OffsetBound::Unspecified) => {
            Ok(Spec::Bound(bound))
        }
        Some(Spec::TimeMs(time)) => Ok(Spec::TimeMs(time)),
        _ => Err(invalid("the start position is missing: set earliest, latest or a time")),
    }
}
