//! Makes a read see the writes that its caller asks for: all acknowledged ones, or those of a token.

use std::time::Duration;

use prost::Message;
use tidelog_core::auth::{Operation, Resource};
use tidelog_core::cluster::forward::Rpc;
use tidelog_core::cluster::route::Repeat;
use tidelog_core::features::Internals;
use tidelog_core::limits::Backoff;
use tidelog_core::partition::{Need, fresh_view, led_partition, serving};
use tidelog_core::request::admin_deadline;
use tidelog_core::security::call_limits::Class;
use tidelog_core::{Error, Session, invalid};
use tidelog_proto::v1::{
    FetchOffsetsRequest, Freshness, TopicPartition, WaitForGroupRequest, WaitForGroupResponse,
};
use tidelog_types::key::Token;
use tidelog_types::user::QuotaKey;
use tidelog_types::{ErrorCode, Offset, RaftGroupId};
use tokio::time::{Instant, timeout_at};

use crate::route::Call;
use crate::view::View;

/// The first and the longest pause between two looks at a group's offsets.
const POLL_MIN: Duration = Duration::from_millis(2);
const POLL_MAX: Duration = Duration::from_millis(100);

/// An authorized read.
pub(crate) struct Read<'a> {
    pub(crate) call: Call<'a>,
    /// The partitions that any replica may serve once it has reached the offset.
    sufficient: Token,
}

impl<'a> Read<'a> {
    /// Authorizes a read, and waits for the caller's quota and for the consumer group.
    pub(crate) async fn open(
        session: &'a Session,
        topic: &str,
        freshness: Option<Freshness>,
        timeout_ms: u32,
    ) -> Result<Self, Error> {
        let Freshness { after, group } = freshness.unwrap_or_default();
        let (call, mut token) = (Call::read(session, topic, timeout_ms).await?, parse(&after)?);
        session.wait_for_quota(QuotaKey::FetchRate, call.deadline).await?;
        if !group.is_empty() {
            wait(session, &group, &std::mem::take(&mut token), call.deadline).await?;
            // The wait can be long, and the caller may have lost its permission meanwhile.
            session.authorize(Operation::Read, Resource::Topic(topic))?;
        }
        Ok(Self { call, sufficient: token })
    }

    /// Runs `read` on a replica that is recent enough, which can mean forwarding the request.
    pub(crate) async fn partition<'s, R: Rpc, F: Future<Output = Result<R::Response, Error>>>(
        &'s self,
        group: RaftGroupId,
        forwarded: impl Fn(u32) -> R,
        read: impl Fn(View<'s>) -> F,
    ) -> Result<R::Response, Error> {
        let Call { session, cluster, deadline, .. } = &self.call;
        let view = |partition| View::local(&session.core, cluster, partition);
        let need = self.sufficient.end(group).map(Need::Records);
        let local =
            need.and_then(|need| Some(serving(cluster, group, need).ok()?.partition().clone()));
        let mut response = None;
        if let Some(partition) = local {
            // After a failure, the leader may still be able to serve the read.
            response = timeout_at(*deadline, read(view(partition))).await.ok().and_then(Result::ok);
        }
        let linearizable = || async {
            let partition = led_partition(cluster, group)?;
            fresh_view(&session.core, cluster, &partition).await?;
            read(view(partition)).await
        };
        let response = match response {
            Some(response) => response,
            None => self.call.at_leader(group, Repeat::Read, forwarded, linearizable).await?,
        };
        session.charge(QuotaKey::FetchRate, response.encoded_len());
        Ok(response)
    }
}

pub(crate) fn parse(token: &str) -> Result<Token, Error> {
    token.parse::<Token>().map_err(|err| invalid(err.to_string()))
}

pub(crate) async fn wait_for_group(
    session: &Session,
    request: WaitForGroupRequest,
) -> Result<WaitForGroupResponse, Error> {
    let (deadline, token) = (admin_deadline(request.timeout_ms)?, parse(&request.token)?);
    wait(session, &request.group, &token, deadline).await.map(|()| WaitForGroupResponse {})
}

/// Waits until `group` has committed every write of `token`.
async fn wait(
    session: &Session,
    group: &str,
    token: &Token,
    deadline: Instant,
) -> Result<(), Error> {
    session.authorize(Operation::Describe, Resource::Group(group))?;
    let _permit = session.admit(Class::GroupWait)?;
    let mut wanted = named(session, token).await?;
    let mut backoff = Backoff::between(POLL_MIN, POLL_MAX);
    while let Some((first, end)) = wanted.first().cloned() {
        let partitions = wanted.iter().map(|(partition, _)| partition.clone()).collect();
        let request = FetchOffsetsRequest { group_id: group.to_owned(), partitions };
        let offsets = match timeout_at(deadline, session.fetch_offsets(request)).await {
            Ok(Ok(response)) => response.offsets,
            // The group may not have started yet.
            Ok(Err(error)) if error.error_code() == Ok(ErrorCode::GroupIdNotFound) => Vec::new(),
            Ok(Err(error)) if !error.retriable || session.check_login().is_err() => {
                return Err(error);
            }
            _ => Vec::new(),
        };
        for offset in offsets {
            let committed = offset.committed.map_or(0, |it| it.offset);
            let partition = TopicPartition { topic: offset.topic, partition: offset.partition };
            wanted.retain(|(it, end)| *it != partition || committed < end.to_wire());
        }
        if wanted.is_empty() {
            break;
        } else if session.core.is_stopping() || !backoff.wait(deadline).await {
            let TopicPartition { topic, partition } = first;
            let message = format!(
                "timed out waiting for group {group} to commit offset {end} of {topic}/{partition}: \
                 check that it is running and consumes that topic"
            );
            return Err(Error::new(ErrorCode::RequestTimedOut, message).with_maybe_written(false));
        }
    }
    Ok(())
}

/// The partitions of a token by name, with their end offsets.
async fn named(session: &Session, token: &Token) -> Result<Vec<(TopicPartition, Offset)>, Error> {
    let cluster = session.core.cluster()?;
    if token.ends().any(|(group, _)| cluster.machine().partition(group).is_none()) {
        cluster.refresh().await?;
    }
    let machine = cluster.machine();
    let name = |(group, end): (RaftGroupId, Offset)| {
        let topic = machine.topic(group.topic).filter(|_| machine.partition(group).is_some());
        // The same error for both cases keeps the name of a topic from a caller that may not see it.
        let topic = topic.filter(|it| session.may_describe(Resource::Topic(it.name.as_str())));
        let topic = topic.ok_or_else(|| {
            invalid(format!(
                "the token names partition {} of topic id {}, which does not exist or which the caller may not describe",
                group.partition, group.topic
            ))
        })?;
        Ok((TopicPartition { topic: topic.name.to_string(), partition: group.partition.0 }, end))
    };
    token.ends().filter(|(_, end)| *end > Offset::ZERO).map(name).collect()
}
