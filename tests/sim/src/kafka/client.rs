//! What every Kafka client has: API versions, cached metadata, and a connection to each broker.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::fmt::Display;
use std::ops::RangeInclusive;
use std::slice;
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use tidelog_kafka_wire::messages::metadata::{MetadataRequestTopic, MetadataResponsePartition};
use tidelog_kafka_wire::messages::{
    ApiVersionsRequest, ApiVersionsResponse, MetadataRequest, MetadataResponse,
};
use tidelog_kafka_wire::{ApiKey, Call, Uuid, code};
use tokio::time::{sleep, timeout};

use super::PORT;
use super::connection::{Broken, Connection};
use crate::cluster;
use crate::dice::Dice;
use crate::network::HostNetwork;
use crate::workload::{Stage, TOPIC};

/// The timeout of a request that the broker does not park. It is shorter than many faults, so the
/// client abandons connections with requests in flight.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// The pause before a retry.
pub(super) const BACKOFF: Duration = Duration::from_millis(50);

/// The timeout for connecting, including the `ApiVersions` request.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// The errors of a topic or partition in a `Metadata` response that the client retries.
const METADATA_RETRIABLE: [i16; 2] = [code::UNKNOWN_TOPIC_OR_PARTITION, code::LEADER_NOT_AVAILABLE];

/// The leader of a partition, as far as the client knows.
#[derive(Clone, Copy, Debug)]
pub(super) struct Leader {
    /// The broker's id, or -1 if there is no leader.
    pub(super) id: i32,
    /// The leader epoch, or -1 if it is unknown.
    pub(super) epoch: i32,
}

/// The cached metadata of the client's topic.
#[derive(Debug, Default)]
struct Metadata {
    addresses: BTreeMap<i32, String>,
    topic_id: Uuid,
    leaders: BTreeMap<i32, Leader>,
}

/// A Kafka client. Its methods share it, so requests to different brokers can run concurrently.
pub(super) struct Client {
    pub(super) stage: Stage,
    pub(super) name: String,
    /// The only topic that the client uses.
    pub(super) topic: &'static str,
    network: HostNetwork,
    dice: RefCell<Dice>,
    /// The version of each API that this client sends.
    versions: BTreeMap<ApiKey, i16>,
    metadata: RefCell<Metadata>,
    is_stale: Cell<bool>,
    /// The connections without a request in flight, by address.
    idle: RefCell<BTreeMap<String, Connection>>,
}

impl Client {
    /// Creates a client. For each API, it uses either the newest version or a random one.
    pub(super) fn new(stage: &Stage, name: &str) -> Self {
        let mut dice = Dice::new(stage.plan.seed, &format!("kafka client {name}"));
        let mut version = |api: &ApiKey| {
            let all: Vec<_> = drawn_versions(*api).collect();
            (*api, if dice.percent(40) { all[all.len() - 1] } else { dice.pick(&all) })
        };
        // The client sends none of the APIs that were declared later. Drawing their versions would
        // change the run of every recorded seed.
        let apis = ApiKey::ALL.iter().filter(|api| **api < ApiKey::ListConfigResources);
        let mut versions: BTreeMap<_, _> = apis.map(&mut version).collect();
        // A client that names topics by id must learn the ids (KIP-516).
        if versions[&ApiKey::Produce].max(versions[&ApiKey::Fetch]) >= 13 {
            versions.insert(ApiKey::Metadata, versions[&ApiKey::Metadata].max(10));
        }
        Self {
            stage: stage.clone(),
            name: name.to_owned(),
            topic: TOPIC,
            network: HostNetwork::new(name, stage.trace.clone()),
            versions,
            dice: RefCell::new(dice),
            metadata: RefCell::default(),
            is_stale: Cell::new(true),
            idle: RefCell::default(),
        }
    }

    pub(super) fn version(&self, api: ApiKey) -> i16 {
        self.versions[&api]
    }

    /// Makes the client send the newest version of `api`.
    pub(super) fn with_newest(self, api: ApiKey) -> Self {
        self.with_version(api, *api.versions().end())
    }

    pub(super) fn with_version(mut self, api: ApiKey, version: i16) -> Self {
        self.versions.insert(api, version);
        self
    }

    pub(super) const fn with_topic(mut self, topic: &'static str) -> Self {
        self.topic = topic;
        self
    }

    pub(super) fn topic_id(&self) -> Uuid {
        self.metadata.borrow().topic_id
    }

    /// The leader epoch to send for a partition.
    pub(super) fn leader_epoch(&self, partition: i32) -> i32 {
        self.metadata.borrow().leaders.get(&partition).map_or(-1, |leader| leader.epoch)
    }

    /// Groups partitions by their leader's address, after refreshing stale metadata. Partitions
    /// without a known leader are left out.
    pub(super) async fn by_leader(&self, partitions: &[i32]) -> BTreeMap<String, Vec<i32>> {
        if self.is_stale.take() {
            sleep(BACKOFF).await;
            self.refresh().await;
        }
        let (metadata, mut groups) = (self.metadata.borrow(), BTreeMap::<_, Vec<_>>::new());
        for partition in partitions {
            match metadata.leaders.get(partition).and_then(|it| metadata.addresses.get(&it.id)) {
                Some(address) => groups.entry(address.clone()).or_default().push(*partition),
                None => self.is_stale.set(true),
            }
        }
        groups
    }

    /// Handles a partition's retriable error. If the response names a newer leader (KIP-951), the
    /// client goes there at once. Otherwise it refreshes its metadata.
    pub(super) fn redirect(&self, partition: i32, named: Option<Leader>) {
        let mut metadata = self.metadata.borrow_mut();
        let known = metadata.leaders.get(&partition).map_or(-1, |leader| leader.epoch);
        match named.filter(|leader| leader.id >= 0 && leader.epoch > known) {
            Some(leader) => _ = metadata.leaders.insert(partition, leader),
            None => self.is_stale.set(true),
        }
    }

    /// Remembers a broker's address from a response.
    pub(super) fn learn_address(&self, id: i32, host: &str, port: i32) {
        self.metadata.borrow_mut().addresses.insert(id, format!("{host}:{port}"));
    }

    async fn refresh(&self) {
        let topic =
            MetadataRequestTopic { name: Some(self.topic.to_owned()), ..Default::default() };
        let request = MetadataRequest {
            topics: Some(vec![topic]),
            allow_auto_topic_creation: false,
            ..Default::default()
        };
        let response = self.call(&self.any_broker(), &request, REQUEST_TIMEOUT).await;
        let Some(MetadataResponse { brokers, topics, .. }) = response else { return };
        self.metadata.borrow_mut().addresses.clear();
        brokers.iter().for_each(|it| self.learn_address(it.node_id, &it.host, it.port));
        let Some(topic) = self.only(ApiKey::Metadata, topics) else { return };
        if self.succeeded(ApiKey::Metadata, topic.error_code, &METADATA_RETRIABLE) {
            // The leader epochs of a topic that was created again start at 0 again.
            if std::mem::replace(&mut self.metadata.borrow_mut().topic_id, topic.topic_id)
                != topic.topic_id
            {
                self.metadata.borrow_mut().leaders.clear();
            }
            topic.partitions.iter().for_each(|partition| self.update_leader(partition));
        }
    }

    /// Ignores a leader with a lower epoch than the client has seen (KIP-320).
    fn update_leader(&self, partition: &MetadataResponsePartition) {
        self.succeeded(ApiKey::Metadata, partition.error_code, &METADATA_RETRIABLE);
        let leader = Leader { id: partition.leader_id, epoch: partition.leader_epoch };
        if leader.epoch < 0 || leader.epoch >= self.leader_epoch(partition.partition_index) {
            self.metadata.borrow_mut().leaders.insert(partition.partition_index, leader);
        }
    }

    /// The address of a random broker. It is usually one that the metadata lists, and otherwise a
    /// bootstrap server (KIP-899).
    pub(super) fn any_broker(&self) -> String {
        let mut dice = self.dice.borrow_mut();
        let mut addresses: Vec<_> = self.metadata.borrow().addresses.values().cloned().collect();
        if addresses.is_empty() || dice.percent(10) {
            let added = &self.stage.history.lock().changes.bootstrap;
            addresses = cluster::bootstrap(&self.stage.plan, added, PORT);
        }
        addresses.swap_remove(dice.within(0..addresses.len() as u64) as usize)
    }

    /// Sends a request. Returns `None` if no response arrives `within` the time.
    pub(super) async fn call<C: Call>(
        &self,
        address: &str,
        request: &C,
        within: Duration,
    ) -> Option<C::Response> {
        let mut response = None;
        self.pipeline(address, slice::from_ref(request), within, |it| response = Some(it)).await;
        response
    }

    /// Sends all requests without waiting, and passes each response to `handle` as it arrives.
    /// After a failure or timeout, closes the connection and considers the metadata stale.
    pub(super) async fn pipeline<C: Call>(
        &self,
        address: &str,
        requests: &[C],
        within: Duration,
        mut handle: impl FnMut(C::Response),
    ) {
        let version = self.version(C::API);
        let exchange = async {
            let mut connection = self.connection(address).await?;
            for request in requests {
                connection.send(version, request).await?;
            }
            for _ in requests {
                handle(connection.receive(version).await?);
                self.count(format_args!("responses to {}", C::API), 1);
            }
            self.idle.borrow_mut().insert(address.to_owned(), connection);
            Ok(())
        };
        match timeout(within, exchange).await.unwrap_or_else(|late| Err(Broken::Lost(late.into())))
        {
            Ok(()) => return,
            Err(Broken::Lost(err)) => self.log(format_args!("{} at {address}: {err}", C::API)),
            Err(Broken::Malformed(what)) => self.malformed(what),
        }
        self.count("connections lost", 1);
        self.is_stale.set(true);
    }

    /// Returns a future that sends `request` on a connection of its own and ignores the response. To
    /// the broker, that is a request that was delayed on a connection which the client has abandoned.
    pub(super) fn copy_of<C: Call + Clone + 'static>(
        &self,
        address: &str,
        request: &C,
    ) -> LocalBoxFuture<'static, ()> {
        let (network, name, version) =
            (self.network.clone(), self.name.clone(), self.version(C::API));
        let (address, request) = (address.to_owned(), request.clone());
        let exchange = async move {
            let mut connection = Connection::open(&network, &address, &name).await?;
            connection.send(version, &request).await?;
            connection.receive::<C::Response>(version).await.map(drop)
        };
        Box::pin(async { _ = timeout(REQUEST_TIMEOUT, exchange).await })
    }

    async fn connection(&self, address: &str) -> Result<Connection, Broken> {
        if let Some(connection) = self.idle.borrow_mut().remove(address) {
            return Ok(connection);
        }
        let (api, version) = (ApiKey::ApiVersions, self.version(ApiKey::ApiVersions));
        let request = ApiVersionsRequest {
            client_software_name: "tidelog-sim".to_owned(),
            client_software_version: "1".to_owned(),
            ..Default::default()
        };
        let open = async {
            let mut connection = Connection::open(&self.network, address, &self.name).await?;
            connection.send(version, &request).await?;
            let response: ApiVersionsResponse = connection.receive(version).await?;
            self.succeeded(api, response.error_code, &[]);
            Ok(connection)
        };
        timeout(CONNECT_TIMEOUT, open).await.map_err(|late| Broken::Lost(late.into()))?
    }

    /// Whether `error` is none. Reports a violation unless it is none or `retriable`.
    pub(super) fn succeeded(&self, api: ApiKey, error: i16, retriable: &[i16]) -> bool {
        if error == code::NONE {
            return true;
        }
        let what = format!("error {error} from {api}");
        self.count(&what, 1);
        self.log(&what);
        if !retriable.contains(&error) {
            self.violated("kafka_errors_are_retriable", what);
        }
        false
    }

    /// The entry of a response for the single topic, partition or group that the request named.
    pub(super) fn only<T>(&self, api: ApiKey, mut entries: Vec<T>) -> Option<T> {
        self.has_entries(api, entries.len(), 1).then(|| entries.remove(0))
    }

    /// Checks that a response has as many entries as its request.
    pub(super) fn has_entries(&self, api: ApiKey, found: usize, requested: usize) -> bool {
        if found != requested {
            self.malformed(format!("{api} has {found} entries instead of {requested}"));
        }
        found == requested
    }

    pub(super) fn malformed(&self, what: impl Display) {
        self.violated("kafka_responses_are_well_formed", what);
    }

    pub(super) fn violated(&self, invariant: &'static str, what: impl Display) {
        let what = format!("{} at {:?}: {what}", self.name, crate::workload::now());
        self.stage.history.violated(invariant, what);
    }

    /// Adds to one of the run's figures.
    pub(super) fn count(&self, what: impl Display, more: usize) {
        self.stage.history.lock().kafka.count(format!("Kafka {what}"), more as u64);
    }

    pub(super) fn log(&self, what: impl Display) {
        self.stage.trace.line(format_args!("{} {what}", self.name));
    }
}

/// The versions that a client may send. The others differ only in their encoding, or lack the
/// leader epochs that the client checks. Another range would change the run of recorded seeds.
fn drawn_versions(api: ApiKey) -> RangeInclusive<i16> {
    match api {
        ApiKey::Fetch => 4..=16,
        ApiKey::ListOffsets => 1..=7,
        ApiKey::OffsetCommit => 2..=9,
        ApiKey::OffsetForLeaderEpoch => 2..=4,
        _ => api.versions(),
    }
}
