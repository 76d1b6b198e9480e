//! The reading half of a Kafka consumer: its positions, long polls and offset lookups.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use tidelog_client::{Offset, PartitionId};
use tidelog_kafka_wire::messages::fetch::{
    AbortedTransaction, FetchPartition, FetchTopic, PartitionData,
};
use tidelog_kafka_wire::messages::list_offsets::{ListOffsetsPartition, ListOffsetsTopic};
use tidelog_kafka_wire::messages::offset_for_leader_epoch::{
    OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use tidelog_kafka_wire::messages::{
    FetchRequest, FetchResponse, ListOffsetsRequest, OffsetForLeaderEpochRequest,
};
use tidelog_kafka_wire::{ApiKey, code};
use tidelog_types::batch::{self, BatchKind, BatchView};
use tokio::time::sleep;

use super::PORT;
use super::client::{BACKOFF, Client, Leader, REQUEST_TIMEOUT};
use super::fetch_session::FetchSession;
use crate::cluster::host;
use crate::dice::Dice;
use crate::history::Place;
use crate::workload::Failure;

/// The timestamps that ask `ListOffsets` for a partition's ends.
pub(super) const EARLIEST: i64 = -2;
pub(super) const LATEST: i64 = -1;

/// The errors of a read or an offset lookup after which the client refreshes and retries.
const READ_RETRIABLE: [i16; 7] = [
    code::UNKNOWN_TOPIC_OR_PARTITION,
    code::UNKNOWN_TOPIC_ID,
    code::NOT_LEADER_OR_FOLLOWER,
    code::KAFKA_STORAGE_ERROR,
    code::FENCED_LEADER_EPOCH,
    code::UNKNOWN_LEADER_EPOCH,
    code::OFFSET_NOT_AVAILABLE,
];

/// Where a consumer is in one partition.
#[derive(Clone, Copy, Debug)]
struct Position {
    offset: i64,
    /// The leader epoch of the last batch read, or -1.
    batch_epoch: i32,
    /// The newest leader epoch whose log is known to contain that batch.
    validated_epoch: i32,
}

/// Reads some partitions of the client's topic.
pub(super) struct Fetcher<'a> {
    client: &'a Client,
    positions: BTreeMap<i32, Position>,
    /// A request with this fetcher's limits, and without partitions.
    template: FetchRequest,
    partition_max_bytes: i32,
    /// Whether the last poll left records unread.
    is_behind: bool,
    polls: usize,
    /// The followers that the leaders have named, by partition (KIP-392).
    read_replicas: BTreeMap<i32, u32>,
    /// The session with each broker, by its address, or `None` if this fetcher uses no sessions.
    sessions: Option<RefCell<BTreeMap<String, FetchSession>>>,
}

impl<'a> Fetcher<'a> {
    /// Creates a fetcher with random limits. Some are smaller than a batch.
    pub(super) fn new(client: &'a Client, dice: &mut Dice) -> Self {
        let template = FetchRequest {
            max_wait_ms: dice.pick(&[100, 500]),
            min_bytes: dice.pick(&[1, 1, 2_000]),
            max_bytes: dice.pick(&[32 << 10, 50 << 20]),
            isolation_level: dice.pick(&[0, 1]),
            rack_id: client.stage.plan.rack_of_client(&client.name),
            ..Default::default()
        };
        let partition_max_bytes = dice.pick(&[16 << 10, 1 << 20]);
        let positions = BTreeMap::new();
        let sessions = dice.percent(70).then(RefCell::default);
        Self {
            client,
            positions,
            template,
            partition_max_bytes,
            is_behind: false,
            polls: 0,
            read_replicas: BTreeMap::new(),
            sessions,
        }
    }

    /// Makes the fetcher skip aborted records and wait for open transactions.
    pub(super) const fn read_committed(mut self) -> Self {
        self.template.isolation_level = 1;
        self
    }

    /// Starts reading a partition at `offset`.
    pub(super) fn seek(&mut self, partition: i32, offset: i64) {
        self.positions.insert(partition, Position { offset, batch_epoch: -1, validated_epoch: -1 });
    }

    /// Stops reading all partitions except `kept`.
    pub(super) fn retain(&mut self, kept: &[i32]) {
        self.positions.retain(|partition, _| kept.contains(partition));
    }

    /// The next offset to read in each partition.
    pub(super) fn offsets(&self) -> BTreeMap<i32, i64> {
        self.positions.iter().map(|(partition, at)| (*partition, at.offset)).collect()
    }

    /// Sends one fetch request to each leader or read replica, and returns the records.
    pub(super) async fn poll(&mut self) -> Vec<(Place, String)> {
        let mut partitions: Vec<_> = self.positions.keys().copied().collect();
        if partitions.is_empty() {
            sleep(BACKOFF).await;
            return Vec::new();
        }
        // Rotate the order, so that the response's size limit starves no partition (KIP-74).
        self.polls += 1;
        partitions.rotate_left(self.polls % self.positions.len());
        let (near, led): (Vec<_>, Vec<_>) =
            partitions.iter().partition(|partition| self.read_replicas.contains_key(partition));
        let mut brokers = self.client.by_leader(&led).await;
        for partition in near {
            let address = format!("{}:{PORT}", host(self.read_replicas[&partition]));
            brokers.entry(address).or_default().push(partition);
        }
        let fetched = join_all(brokers.iter().map(|(address, led)| self.fetch(address, led))).await;
        for (failed, _) in brokers.values().zip(&fetched).filter(|(_, data)| data.is_none()) {
            self.read_replicas.retain(|partition, _| !failed.contains(partition));
        }
        self.is_behind = false;
        let mut records = Vec::new();
        for (data, leader_epoch) in fetched.into_iter().flatten().flatten() {
            if let Err(err) = self.take(data, leader_epoch, &mut records) {
                self.client.violated("nothing_corrupt_is_served", err);
            }
        }
        self.client.count("records read", records.len());
        records
    }

    /// Returns each partition's data with the leader epoch under which it was requested.
    async fn fetch(&self, address: &str, led: &[i32]) -> Option<Vec<(PartitionData, i32)>> {
        let mut partitions = Vec::new();
        for &partition in led {
            let current_leader_epoch = self.client.leader_epoch(partition);
            if !self.read_replicas.contains_key(&partition) {
                self.validate(address, partition, current_leader_epoch).await?;
            }
            partitions.push(FetchPartition {
                partition,
                current_leader_epoch,
                fetch_offset: self.positions[&partition].offset,
                partition_max_bytes: self.partition_max_bytes,
                ..Default::default()
            });
        }
        let mut epochs: BTreeMap<_, _> =
            partitions.iter().map(|asked| (asked.partition, asked.current_leader_epoch)).collect();
        let topic = FetchTopic {
            topic: self.client.topic.into(),
            topic_id: self.client.topic_id(),
            partitions,
        };
        // A poll waits for all leaders, so an idle one must not hold back a partition with a backlog.
        let max_wait_ms = if self.is_behind { 0 } else { self.template.max_wait_ms };
        let mut request =
            FetchRequest { max_wait_ms, topics: vec![topic], ..self.template.clone() };
        let response = self.call(address, &mut request).await?;
        for broker in &response.node_endpoints {
            self.client.learn_address(broker.node_id, &broker.host, broker.port);
        }
        let is_incremental = request.session_epoch > 0;
        self.client.count("incremental fetches", is_incremental.into());
        if is_incremental && response.responses.is_empty() {
            return Some(Vec::new());
        }
        let partitions = self.client.only(ApiKey::Fetch, response.responses)?.partitions;
        if !is_incremental {
            self.client.has_entries(ApiKey::Fetch, partitions.len(), led.len());
        }
        let with_epoch = |data: PartitionData| {
            let epoch = epochs.remove(&data.partition_index);
            if epoch.is_none() {
                self.client.malformed("Fetch lists a partition twice, or one that is not wanted");
            }
            Some((data, epoch?))
        };
        partitions.into_iter().map(with_epoch).collect()
    }

    /// Sends a full `request`, or in a session only its changes. Any failure ends the session.
    async fn call(&self, address: &str, request: &mut FetchRequest) -> Option<FetchResponse> {
        let sessions = self.sessions.as_ref();
        let mut session = sessions.map(|all| all.borrow_mut().remove(address).unwrap_or_default());
        if let Some(session) = &mut session {
            session.reduce(request);
        }
        let within = REQUEST_TIMEOUT + Duration::from_millis(request.max_wait_ms as u64);
        let response = self.client.call(address, &*request, within).await?;
        // Another request may have lost the connection, and the session with it.
        let retriable = (request.session_epoch > 0).then_some(code::FETCH_SESSION_ID_NOT_FOUND);
        self.client
            .succeeded(ApiKey::Fetch, response.error_code, retriable.as_slice())
            .then_some(())?;
        if let Some((all, next)) = sessions.zip(session.and_then(|last| last.after(&response))) {
            all.borrow_mut().insert(address.to_owned(), next);
        }
        Some(response)
    }

    /// After a leader change, asks where the epoch of the last batch ends (KIP-320). An end below
    /// the position would make the Java client rewind or fail. Returns `None` to retry later.
    async fn validate(&self, address: &str, partition: i32, current: i32) -> Option<()> {
        let (api, at) = (ApiKey::OffsetForLeaderEpoch, self.positions[&partition]);
        if at.batch_epoch < 0 || current <= at.validated_epoch.max(at.batch_epoch) {
            return Some(());
        }
        let (current_leader_epoch, leader_epoch) = (current, at.batch_epoch);
        let asked = OffsetForLeaderPartition { partition, current_leader_epoch, leader_epoch };
        let topics =
            vec![OffsetForLeaderTopic { topic: self.client.topic.into(), partitions: vec![asked] }];
        let request = OffsetForLeaderEpochRequest { replica_id: -1, topics };
        let response = self.client.call(address, &request, REQUEST_TIMEOUT).await?;
        let end = self.client.only(api, self.client.only(api, response.topics)?.partitions)?;
        if !self.client.succeeded(api, end.error_code, &READ_RETRIABLE) {
            self.client.redirect(partition, None);
            return None;
        }
        if end.end_offset < at.offset {
            let what = format_args!("the leader of epoch {current} answers {end:?} for {at:?}");
            self.client.violated("nothing_read_vanishes", what);
        }
        Some(())
    }

    /// Appends a partition's records from the position on, and advances the position.
    fn take(
        &mut self,
        data: PartitionData,
        leader_epoch: i32,
        records: &mut Vec<(Place, String)>,
    ) -> Result<(), Failure> {
        let partition = data.partition_index;
        if data.error_code == code::OFFSET_OUT_OF_RANGE {
            // The topic is never trimmed, and every position is at most one past an acked record.
            let what =
                format_args!("{:?} of {partition} is out of range", self.positions.get(&partition));
            self.client.violated("reads_are_fresh", what);
        }
        if !self.client.succeeded(ApiKey::Fetch, data.error_code, &READ_RETRIABLE) {
            let (id, epoch) = (data.current_leader.leader_id, data.current_leader.leader_epoch);
            self.read_replicas.remove(&partition);
            self.client.redirect(partition, Some(Leader { id, epoch }));
            return Ok(());
        }
        if let Ok(follower) = u32::try_from(data.preferred_read_replica) {
            self.read_replicas.insert(partition, follower);
        } else if self.read_replicas.contains_key(&partition) {
            self.client.count("fetches from followers", 1);
        }
        let at = self.positions.get_mut(&partition).ok_or("the partition was not requested")?;
        at.validated_epoch = at.validated_epoch.max(leader_epoch);
        let mut aborted = data.aborted_transactions.unwrap_or_default();
        for bytes in batch::split(&data.records.into_bytes()) {
            let bytes = bytes?;
            batch::verify_crc(&bytes)?;
            let view = BatchView::new(&bytes)?;
            at.batch_epoch = view.leader_epoch();
            if is_skipped(&view, &mut aborted) {
                at.offset = at.offset.max(view.next_offset().to_wire());
                continue;
            }
            for record in batch::records(&bytes, usize::MAX)? {
                let record = record?;
                // The first batch may start before the position.
                if record.offset.to_wire() >= at.offset {
                    at.offset = record.offset.to_wire() + 1;
                    let value = String::from_utf8(record.value.unwrap_or_default().to_vec())?;
                    records.push(((PartitionId(partition as u32), record.offset), value));
                }
            }
            at.offset = at.offset.max(view.next_offset().to_wire());
        }
        let is_stable = data.last_stable_offset >= 0 && self.template.isolation_level == 1;
        self.is_behind |=
            at.offset < if is_stable { data.last_stable_offset } else { data.high_watermark };
        Ok(())
    }
}

/// Whether a batch is a marker or aborted. Like the Java client, this goes by the producer id, and
/// forgets an aborted transaction at its marker.
fn is_skipped(view: &BatchView<'_>, aborted: &mut Vec<AbortedTransaction>) -> bool {
    let has_begun = |it: &AbortedTransaction| {
        it.producer_id == view.producer_id().0 && it.first_offset <= view.last_offset().to_wire()
    };
    match BatchKind::of(view.as_bytes()) {
        BatchKind::Marker { result, .. } if !result.is_commit() => {
            aborted.retain(|it| !has_begun(it))
        }
        _ => {}
    }
    view.is_control() || (view.is_transactional() && aborted.iter().any(has_begun))
}

/// Asks a partition's leader for the offset at `timestamp`. Returns `None` after any failure.
pub(super) async fn list_offset(client: &Client, partition: i32, timestamp: i64) -> Option<Offset> {
    let (address, _) = client.by_leader(&[partition]).await.pop_first()?;
    let (api, current_leader_epoch) = (ApiKey::ListOffsets, client.leader_epoch(partition));
    let asked = ListOffsetsPartition {
        partition_index: partition,
        current_leader_epoch,
        timestamp,
        max_num_offsets: 1,
    };
    let topics = vec![ListOffsetsTopic { name: client.topic.into(), partitions: vec![asked] }];
    let request = ListOffsetsRequest { replica_id: -1, isolation_level: 0, topics };
    let response = client.call(&address, &request, REQUEST_TIMEOUT).await?;
    let found = client.only(api, client.only(api, response.topics)?.partitions)?;
    if !client.succeeded(api, found.error_code, &READ_RETRIABLE) {
        client.redirect(partition, None);
        return None;
    }
    let offset = u64::try_from(found.offset);
    offset
        .inspect_err(|_| client.malformed(format_args!("no offset in {found:?}")))
        .ok()
        .map(Offset)
}
