//! Takes a batch to its partition's leader from any broker. The leader applies the topic's rules, as
//! it does to a producer's batch.

use bytes::Bytes;
use tidelog_proto::v1::ProduceRequest;
use tidelog_proto::v1::produce_response::Result as Produced;
use tidelog_types::ErrorCode;

use crate::Error;
use crate::cluster::route::{LeaderCall, Remote};

/// Writes `batch`, and returns the offset of its first record. `local` appends it on this broker.
/// `transactional_id` is empty outside a transaction.
pub(crate) async fn write<F: Future<Output = Result<i64, Error>>>(
    call: LeaderCall<'_>,
    batch: &Bytes,
    transactional_id: &str,
    local: impl Fn() -> F,
) -> Result<i64, Error> {
    let local = &local;
    let written = call.run(|attempt| async move {
        match attempt.remote {
            Some(leader) => forward(call, leader, batch.clone(), transactional_id).await,
            None => local().await,
        }
    });
    written.await
}

async fn forward(
    call: LeaderCall<'_>,
    leader: Remote<'_>,
    batch: Bytes,
    transactional_id: &str,
) -> Result<i64, Error> {
    let topic = call.cluster.machine().topic(call.group.topic).map(|topic| topic.name.to_string());
    let deleted = || Error::new(ErrorCode::UnknownTopicOrPartition, "the topic was deleted");
    let topic = topic.ok_or_else(deleted)?;
    let request = |timeout_ms| ProduceRequest {
        correlation_id: 0,
        topic,
        topic_id: call.group.topic.to_string(),
        partition: call.group.partition.0,
        batch,
        timeout_ms,
        transactional_id: transactional_id.to_owned(),
    };
    match leader.send_with_timeout(request).await?.result {
        Some(Produced::Appended(appended)) => Ok(appended.base_offset),
        Some(Produced::Error(error)) => Err(error),
        None => {
            let message = "the leader's response to a write has neither an offset nor an error";
            Err(Error::new(ErrorCode::RequestTimedOut, message))
        }
    }
}
