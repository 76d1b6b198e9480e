//! A client's view of one group's coordinator, and the offset requests that both protocols share.

use std::collections::BTreeMap;
use std::time::Duration;

use tidelog_kafka_wire::messages::offset_commit::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use tidelog_kafka_wire::messages::offset_fetch::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopic, OffsetFetchRequestTopics,
};
use tidelog_kafka_wire::messages::{
    FindCoordinatorRequest, OffsetCommitRequest, OffsetFetchRequest,
};
use tidelog_kafka_wire::{ApiKey, Call, code};
use tokio::time::sleep;

use super::client::{BACKOFF, Client, REQUEST_TIMEOUT};
use crate::workload::TOPIC;

/// The errors after which the client looks for the coordinator again.
const MOVED: [i16; 3] =
    [code::COORDINATOR_LOAD_IN_PROGRESS, code::COORDINATOR_NOT_AVAILABLE, code::NOT_COORDINATOR];

/// The errors of a commit that are transient, or that the member's next heartbeat resolves.
const COMMIT_RETRIABLE: [i16; 6] = [
    code::UNKNOWN_TOPIC_OR_PARTITION,
    code::REQUEST_TIMED_OUT,
    code::REBALANCE_IN_PROGRESS,
    code::ILLEGAL_GENERATION,
    code::UNKNOWN_MEMBER_ID,
    code::STALE_MEMBER_EPOCH,
];

/// The coordinator of a group or a transactional id.
pub(super) struct Coordinator<'a> {
    pub(super) client: &'a Client,
    pub(super) group: &'static str,
    /// The `key_type` of `FindCoordinator`.
    key_type: i8,
    pub(super) address: Option<String>,
}

impl<'a> Coordinator<'a> {
    pub(super) const fn new(client: &'a Client, group: &'static str) -> Self {
        Self { client, group, key_type: 0, address: None }
    }

    pub(super) const fn of_transaction(client: &'a Client, id: &'static str) -> Self {
        Self { client, group: id, key_type: 1, address: None }
    }

    /// Sends a request to the coordinator, after finding it if necessary.
    pub(super) async fn call<C: Call>(
        &mut self,
        request: &C,
        within: Duration,
    ) -> Option<C::Response> {
        let address = match self.address.take() {
            Some(address) => address,
            None => self.find().await?,
        };
        let response = self.client.call(&address, request, within).await?;
        self.address = Some(address);
        Some(response)
    }

    /// Like [`Client::succeeded`], and also handles the errors that mean the coordinator has moved.
    pub(super) fn succeeded(&mut self, api: ApiKey, error: i16, retriable: &[i16]) -> bool {
        self.address.take_if(|_| MOVED.contains(&error));
        self.client.succeeded(api, error, &[&MOVED, retriable].concat())
    }

    async fn find(&self) -> Option<String> {
        sleep(BACKOFF).await;
        let (api, client, key) = (ApiKey::FindCoordinator, self.client, self.group.to_owned());
        let request = FindCoordinatorRequest {
            coordinator_keys: vec![key.clone()],
            key,
            key_type: self.key_type,
        };
        let response = client.call(&client.any_broker(), &request, REQUEST_TIMEOUT).await?;
        // From version 4 on, a request can name several groups (KIP-699).
        let (error, host, port) = if client.version(api) < 4 {
            (response.error_code, response.host, response.port)
        } else {
            client.only(api, response.coordinators).map(|it| (it.error_code, it.host, it.port))?
        };
        client.succeeded(api, error, &MOVED).then(|| format!("{host}:{port}"))
    }

    /// Fetches a partition's committed offset, which is -1 if there is none.
    pub(super) async fn committed(&mut self, partition: i32) -> Option<i64> {
        let (api, client) = (ApiKey::OffsetFetch, self.client);
        let response = self.call(&self.fetch_request(partition), REQUEST_TIMEOUT).await?;
        // From version 8 on, a request can name several groups (KIP-709).
        let (error, found): (_, Vec<_>) = if client.version(api) < 8 {
            let found = response.topics.into_iter().flat_map(|topic| topic.partitions);
            (response.error_code, found.map(|it| (it.error_code, it.committed_offset)).collect())
        } else {
            let group = client.only(api, response.groups)?;
            let found = group.topics.into_iter().flat_map(|topic| topic.partitions);
            (group.error_code, found.map(|it| (it.error_code, it.committed_offset)).collect())
        };
        if !self.succeeded(api, error, &[]) {
            return None;
        }
        let (error, offset) = client.only(api, found)?;
        self.succeeded(api, error, &[]).then_some(offset)
    }

    fn fetch_request(&self, partition: i32) -> OffsetFetchRequest {
        let (name, partition_indexes) = (TOPIC.to_owned(), vec![partition]);
        let topic =
            OffsetFetchRequestTopic { name: name.clone(), partition_indexes: vec![partition] };
        let group = OffsetFetchRequestGroup {
            group_id: self.group.to_owned(),
            topics: Some(vec![OffsetFetchRequestTopics { name, partition_indexes }]),
            ..Default::default()
        };
        OffsetFetchRequest {
            group_id: self.group.to_owned(),
            topics: Some(vec![topic]),
            groups: vec![group],
            require_stable: true,
        }
    }

    /// Commits offsets as the member `id` in generation or member epoch `epoch`. Returns the
    /// partitions whose offsets were committed, or `None` if no response arrived.
    pub(super) async fn commit(
        &mut self,
        (id, epoch): (&str, i32),
        offsets: &BTreeMap<i32, i64>,
    ) -> Option<Vec<i32>> {
        let api = ApiKey::OffsetCommit;
        let entry = |(&partition_index, &committed_offset)| OffsetCommitRequestPartition {
            partition_index,
            committed_offset,
            ..Default::default()
        };
        let partitions = offsets.iter().map(entry).collect();
        let request = OffsetCommitRequest {
            group_id: self.group.to_owned(),
            generation_id_or_member_epoch: epoch,
            member_id: id.to_owned(),
            topics: vec![OffsetCommitRequestTopic { name: TOPIC.to_owned(), partitions }],
            ..Default::default()
        };
        let response = self.call(&request, REQUEST_TIMEOUT).await?;
        let mut results = self.client.only(api, response.topics)?.partitions;
        self.client.has_entries(api, results.len(), offsets.len());
        results.retain(|it| self.succeeded(api, it.error_code, &COMMIT_RETRIABLE));
        Some(results.iter().map(|it| it.partition_index).collect())
    }
}
