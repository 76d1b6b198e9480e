//! Keys: append on a condition, and read a key's latest value or its history.
//!
//! ```no_run
//! # async fn example(client: tidelog_client::Client) -> Result<(), Box<dyn std::error::Error>> {
//! use tidelog_client::keys::{Append, Expect};
//!
//! let seats = client.keys("seats");
//! let entry = seats.get("14C").await?;
//! if entry.value().is_none() {
//!     let booking = Append::new().put("14C", "ada").expect("14C", Expect::Version(entry.version));
//!     seats.append(booking).await?;
//! }
//! # Ok(())
//! # }
//! ```
//!
//! Reading needs the topic config `key.index`, and conditions on keys need `key.versions`. Reads are
//! linearizable: they see every write to the partition that was acknowledged before them.

mod append;
mod pages;
mod watch;

use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use tidelog_proto::v1;
use tidelog_proto::v1::key_service_client::KeyServiceClient;
pub use tidelog_types::key::{InvalidToken, Token};
use tidelog_types::key::{VERSION, partition_of, version_in};
use tidelog_types::sync::MutexExt;
use tidelog_types::{InvalidTopicName, PartitionId, TopicName};

pub use self::append::{Append, AppendError, Appended, Conflict, Expect, FailedCondition};
pub use self::pages::{History, Scan};
pub use self::watch::{Change, Watch};
use crate::cluster::{ANY_BROKER, Cluster, PreferredBroker, Timeouts, call};
use crate::{Client, Error, IntoTopicName, ReadRecord, RecordMetadata};

/// How long a broker works on a call before the client tries the next.
const BROKER_TIMEOUT: Duration = Duration::from_secs(5);

/// The broker to try first for each partition, and the leader epoch in which it was chosen.
type Routes = HashMap<Option<PartitionId>, (i32, Arc<PreferredBroker>)>;

/// A handle on a topic's keys, from [`Client::keys`]. It is cheap to clone.
#[derive(Clone, Debug)]
pub struct Keys {
    cluster: Arc<Cluster>,
    topic: Result<TopicName, InvalidTopicName>,
    routes: Arc<Mutex<Routes>>,
    partition: Option<PartitionId>,
    freshness: Option<v1::Freshness>,
}

/// The current state of a key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Entry {
    /// The key's version. 0 if it was never written, or if the topic has no versions.
    pub version: u64,
    /// The key's latest record, which can be a tombstone.
    pub record: Option<ReadRecord>,
}

impl Entry {
    /// Returns the key's value, unless it was never written or is deleted.
    #[must_use]
    pub fn value(&self) -> Option<&Bytes> {
        self.record.as_ref()?.value.as_ref()
    }
}

impl ReadRecord {
    /// Returns the version that the record gave its key. 0 in a topic without `key.versions`.
    #[must_use]
    pub fn version(&self) -> u64 {
        self.header(VERSION).map_or(0, |header| version_in(header))
    }
}

impl Client {
    /// Returns a handle on a topic's keys. See the [`keys`](crate::keys) module.
    #[must_use]
    pub fn keys(&self, topic: impl IntoTopicName) -> Keys {
        let (cluster, topic) = (Arc::clone(self.cluster()), topic.into_topic_name());
        Keys { cluster, topic, routes: Arc::default(), partition: None, freshness: None }
    }

    /// Returns the token of a record that a producer wrote.
    ///
    /// # Errors
    /// If the topic does not exist.
    pub async fn token(&self, written: &RecordMetadata) -> Result<Token, Error> {
        let id = self.cluster().topic(&written.topic).await?.id.parse();
        let id = id.map_err(|_| Error::protocol(ANY_BROKER, "a topic id is malformed"))?;
        Ok(Token::new(id, written.partition, written.offset.next()))
    }

    /// Waits until a consumer group has committed the writes of `token`. If the group commits after
    /// it updates a database, that database then reflects the writes.
    ///
    /// # Errors
    /// `REQUEST_TIMED_OUT` if that takes longer than the request timeout.
    pub async fn wait_for_group(&self, group: &str, token: &Token) -> Result<(), Error> {
        let (timeouts, timeout_ms) = timeouts(self.cluster().request_timeout());
        let request = v1::WaitForGroupRequest {
            group: group.to_owned(),
            token: token.to_string(),
            timeout_ms,
        };
        let preferred = PreferredBroker::default();
        call!(self.cluster(), &preferred, timeouts, KeyServiceClient::wait_for_group, request)
            .await
            .map(drop)
    }
}

impl Keys {
    /// Returns a handle whose reads see at least the writes of `token`. Any replica that has those may
    /// serve them, without asking the leader.
    #[must_use]
    pub fn after(&self, token: &Token) -> Self {
        self.after_group("", token)
    }

    /// Returns a handle whose reads first wait until `group`, which builds this topic, has committed
    /// the writes of `token`.
    #[must_use]
    pub fn after_group(&self, group: &str, token: &Token) -> Self {
        let freshness = v1::Freshness { after: token.to_string(), group: group.to_owned() };
        Self { freshness: Some(freshness), ..self.clone() }
    }

    /// Returns a handle on one partition, for a topic whose producers don't follow one hash.
    #[must_use]
    pub fn in_partition(&self, partition: PartitionId) -> Self {
        Self { partition: Some(partition), ..self.clone() }
    }

    /// Returns the current state of a key.
    ///
    /// # Errors
    /// If the topic has no index, if the answer could be stale because the key is misplaced, or if no
    /// broker responds in time.
    pub async fn get(&self, key: impl Into<Bytes>) -> Result<Entry, Error> {
        self.get_entry(key.into(), false).await
    }

    /// Like [`Keys::get`], but reads all partitions and returns the record with the highest timestamp.
    ///
    /// # Errors
    /// As for [`Keys::get`].
    pub async fn find(&self, key: impl Into<Bytes>) -> Result<Entry, Error> {
        self.get_entry(key.into(), true).await
    }

    async fn get_entry(&self, key: Bytes, all_partitions: bool) -> Result<Entry, Error> {
        let (topic, preferred) = self.route(Some(&key)).await?;
        let (timeouts, timeout_ms) = timeouts(self.cluster.request_timeout());
        let (partition, freshness) = (self.partition.map(|it| it.0), self.freshness.clone());
        let request = v1::KeyGetRequest {
            topic: topic.to_string(),
            key,
            partition,
            all_partitions,
            freshness,
            timeout_ms,
        };
        let found =
            call!(self.cluster, &preferred, timeouts, KeyServiceClient::get, request).await?.record;
        let record = found.map(|it| record(topic, it)).transpose()?;
        Ok(Entry { version: record.as_ref().map_or(0, ReadRecord::version), record })
    }

    /// Returns the topic, and the broker to try first. Any broker can serve a call, but the leader
    /// saves a hop.
    async fn route(&self, key: Option<&[u8]>) -> Result<(&TopicName, Arc<PreferredBroker>), Error> {
        let topic = self.topic.as_ref().map_err(Clone::clone)?;
        let known = self.cluster.topic(topic).await?;
        let by_key = || Some(partition_of(key?, &known.key_delimiter, known.partitions.max(1)));
        let partition = self.partition.or_else(by_key);
        let leader =
            partition.and_then(|partition| self.cluster.metadata().leader(topic, partition));
        let mut routes = self.routes.locked();
        let (epoch, preferred) = routes.entry(partition).or_insert_with(|| (-1, Arc::default()));
        if let Some(leader) = leader.filter(|leader| leader.epoch != *epoch) {
            (*epoch, *preferred) = (leader.epoch, Arc::new(PreferredBroker::at(&leader.address)));
        }
        Ok((topic, Arc::clone(preferred)))
    }
}

/// Returns the timeouts of a call that may take `total`, and the `timeout_ms` of its request. The
/// broker gives up a little earlier than the client, so that its error can arrive.
fn timeouts(total: Duration) -> (Timeouts, u32) {
    let at_broker = BROKER_TIMEOUT.min(total.mul_f32(0.8));
    (Timeouts { per_broker: at_broker.mul_f32(1.2), total }, (at_broker.as_millis() as u32).max(1))
}

fn record(topic: &TopicName, wire: v1::KeyRecord) -> Result<ReadRecord, Error> {
    ReadRecord::from_wire(topic, wire.partition, wire.offset, wire.record.unwrap_or_default())
}

fn token(text: &str) -> Result<Token, Error> {
    text.parse().map_err(|err: InvalidToken| Error::protocol(ANY_BROKER, err.to_string()))
}
