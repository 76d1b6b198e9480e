//! Forwards the records of a `ProduceRecords` call to the partition's leader.

use std::future::Future;
use std::time::Duration;

use bytes::Bytes;
use tidelog_proto::v1::log_service_client::LogServiceClient;
use tidelog_proto::v1::produce_records_result::Result as Written;
use tidelog_proto::v1::produce_response::Result as ProduceResult;
use tidelog_proto::v1::{Error, ProduceRecordsRequest, ProduceRequest, Record};
use tidelog_types::{ErrorCode, GroupId};
use tokio::time::{Instant, timeout_at};
use tonic::Status;
use tonic::transport::Channel;

/// Extra time after a forwarded call's deadline, so that the leader's own timeout error can arrive.
const GRACE: Duration = Duration::from_millis(500);

/// One attempt to write to a partition through its leader.
pub(super) struct Forward<'a> {
    pub(super) leader: LogServiceClient<Channel>,
    pub(super) topic: &'a str,
    pub(super) group: GroupId,
    pub(super) deadline: Instant,
}

impl Forward<'_> {
    /// Forwards records without a producer sequence. Returns the offset of the first.
    pub(super) async fn records(mut self, records: &[&Record]) -> Result<i64, Error> {
        let request = ProduceRecordsRequest {
            topic: self.topic.to_owned(),
            partition: Some(self.group.partition.0),
            records: records.iter().map(|record| (*record).clone()).collect(),
            timeout_ms: self.timeout_ms(),
            sequence: None,
        };
        let response = within(self.deadline, self.leader.produce_records(request)).await?;
        match response.into_inner().results.into_iter().next().and_then(|first| first.result) {
            Some(Written::Offset(base)) => Ok(base),
            Some(Written::Error(error)) => Err(error),
            None => Err(outcome_unknown("the leader's response is empty")),
        }
    }

    /// Forwards an encoded batch through `Produce`. Returns its base offset.
    ///
    /// Idempotent writes go this way. An older leader would ignore `ProduceRecordsRequest.sequence`
    /// and append a retry twice, but every version deduplicates by the batch header.
    pub(super) async fn batch(mut self, batch: Bytes) -> Result<i64, Error> {
        let request = ProduceRequest {
            correlation_id: 0,
            topic: self.topic.to_owned(),
            partition: self.group.partition.0,
            batch,
            timeout_ms: self.timeout_ms(),
            topic_id: self.group.topic.to_string(),
        };
        let call = async {
            let mut responses =
                self.leader.produce(tokio_stream::once(request)).await?.into_inner();
            let response = responses.message().await?;
            // Let the stream end. Dropping it would reset it, and HTTP/2 limits the rate of resets.
            let _end = responses.message().await;
            Ok(response)
        };
        match within(self.deadline, call).await?.and_then(|response| response.result) {
            Some(ProduceResult::Appended(appended)) => Ok(appended.base_offset),
            Some(ProduceResult::Error(error)) => Err(error),
            None => Err(outcome_unknown("the leader stopped before it responded")),
        }
    }

    fn timeout_ms(&self) -> u32 {
        let left = self.deadline.saturating_duration_since(Instant::now());
        u32::try_from(left.as_millis()).unwrap_or(u32::MAX).max(1)
    }
}

async fn within<T>(
    deadline: Instant,
    call: impl Future<Output = Result<T, Status>>,
) -> Result<T, Error> {
    let ended = timeout_at(deadline + GRACE, call).await;
    // The leader may have received the records before the connection broke.
    ended
        .map_err(|_| outcome_unknown("timed out waiting for the partition's leader to respond"))?
        .map_err(|status| {
            Error::from_status(&status).unwrap_or_else(|| outcome_unknown(status.message()))
        })
}

fn outcome_unknown(message: &str) -> Error {
    Error::new(ErrorCode::RequestTimedOut, message)
}
