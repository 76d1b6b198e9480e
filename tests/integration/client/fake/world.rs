//! The state shared by the fake brokers: topics, logs, leaders and injected faults.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use tidelog_client::{Offset, Timestamp};
use tidelog_proto::v1::{Error, LeaderHint};
use tidelog_types::{BrokerId, ErrorCode, batch};
use tokio::sync::watch;

use super::Group;

/// A fault to inject into a partition's next produce request.
#[derive(Clone, Debug)]
pub(crate) enum Fault {
    /// The broker rejects the batch with this error.
    Reject(Error),
    /// The broker appends the batch, and breaks the stream before responding.
    LoseResponse,
    /// Like [`Fault::LoseResponse`], but the partition also forgets its producers.
    Forget,
    /// The stream breaks before the batch is appended.
    LoseRequest,
    /// The broker appends the batch, but responds with `REQUEST_TIMED_OUT`.
    TimeOutAfterAppend,
    /// The leader changes first. The error may include a hint to the new leader.
    Move { to: u32, hint: bool },
    /// No fault: a placeholder in a sequence of faults.
    Pass,
}

#[derive(Default)]
pub(crate) struct World {
    state: Mutex<State>,
    /// Notified whenever the state changes.
    pub(crate) changed: watch::Sender<u64>,
}

#[derive(Default)]
pub(crate) struct State {
    pub(crate) groups: BTreeMap<String, Group>,
    pub(crate) addresses: BTreeMap<u32, String>,
    pub(crate) topics: BTreeMap<String, Topic>,
    pub(crate) topics_made: u64,
    /// The brokers that accept requests but never respond.
    pub(crate) frozen: BTreeSet<u32>,
    /// Whether brokers accept batches but delay their responses.
    pub(crate) holding: bool,
    pub(crate) unformed: bool,
    /// The number of `DescribeCluster` calls to reject as a restarting broker does.
    pub(crate) starting_calls: u32,
    /// Brokers that mark their descriptions of the cluster as possibly out of date.
    pub(crate) not_ready: BTreeSet<u32>,
    /// The number of topic creations that succeed but lose their response.
    pub(crate) creations_without_response: u32,
    /// The number of `DescribeCluster` calls, which include the client's liveness probes.
    pub(crate) described: u32,
    /// The number of topics that `DescribeTopics` calls have named.
    pub(crate) topics_described: u32,
    pub(crate) controller: u32,
    /// Whether the brokers report their health as release 0.2.0 does.
    pub(crate) is_older_release: bool,
    /// Whether all fetches fail with a retriable error.
    pub(crate) unreadable: bool,
    /// The number of offset lookups to fail with a retriable error.
    pub(crate) lookups_rejected: u32,
    pub(crate) producer_next: i64,
    pub(crate) epochs_taken: u32,
    /// Moves this partition's leader after the given number of topic descriptions.
    pub(crate) elect_after: Option<(u32, String, usize, u32)>,
    /// The number of topic descriptions that omit the last partition, as a lagging broker would.
    pub(crate) descriptions_behind: u32,
    /// The peak number of bytes in flight to a reader.
    pub(crate) fetched_ahead_max: u64,
    /// The bandwidth to a reader, in bytes per second.
    pub(crate) link_rate: Option<u64>,
    /// The responses to the next calls of the security service.
    pub(crate) security_errors: VecDeque<Error>,
}

pub(crate) struct Topic {
    pub(crate) id: String,
    pub(crate) created: i64,
    pub(crate) configs: BTreeMap<String, String>,
    pub(crate) partitions: Vec<Partition>,
}

#[derive(Default)]
pub(crate) struct Partition {
    pub(crate) leader: u32,
    pub(crate) epoch: i32,
    pub(crate) log_start: u64,
    pub(crate) next_offset: u64,
    /// The appended batches, each with its base offset.
    pub(crate) log: Vec<(u64, Bytes)>,
    pub(crate) producers: HashMap<i64, Producer>,
    /// The log start moves here right after the next reader has resolved its start offset.
    pub(crate) trim_on_fetch: Option<u64>,
    pub(crate) faults: VecDeque<Fault>,
}

/// A partition's deduplication state for one producer.
#[derive(Default)]
pub(crate) struct Producer {
    pub(crate) epoch: i16,
    pub(crate) last: VecDeque<(i32, u32, u64)>,
}

/// The result of an append.
pub(crate) struct Appended {
    pub(crate) base_offset: u64,
    pub(crate) duplicate: bool,
}

impl World {
    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    /// Changes the state and notifies all watchers.
    pub(crate) fn change<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let value = change(&mut self.state());
        self.changed.send_modify(|version| *version += 1);
        value
    }

    pub(crate) fn register(&self, broker: u32, address: String) {
        self.change(|state| {
            state.addresses.insert(broker, address);
            state.controller = 1;
        });
    }

    pub(crate) fn addresses(&self) -> Vec<String> {
        self.state().addresses.values().cloned().collect()
    }

    pub(crate) fn address(&self, broker: u32) -> String {
        self.state().addresses[&broker].clone()
    }

    /// Creates a topic whose leaders are assigned round-robin, starting with broker 1.
    pub(crate) fn create(&self, topic: &str, partitions: u32) {
        self.change(|state| state.create(topic, partitions));
    }

    pub(crate) fn plant(
        &self,
        topic: &str,
        partition: usize,
        faults: impl IntoIterator<Item = Fault>,
    ) {
        self.change(|state| state.partition(topic, partition).unwrap().faults.extend(faults));
    }

    pub(crate) fn move_leader(&self, topic: &str, partition: usize, to: u32) {
        self.change(|state| state.move_leader(topic, partition, to));
    }

    pub(crate) fn freeze(&self, broker: u32) {
        self.change(|state| state.frozen.insert(broker));
    }

    pub(crate) fn hold(&self, hold: bool) {
        self.change(|state| state.holding = hold);
    }

    /// Returns a partition's record values in log order.
    pub(crate) fn values(&self, topic: &str, partition: usize) -> Vec<String> {
        let mut state = self.state();
        let log = state.partition(topic, partition).unwrap().log.clone();
        let batches = log.iter().map(|(_, batch)| batch);
        let records = batches.flat_map(|batch| batch::records(batch, 1 << 30).unwrap());
        let values = records.map(|record| record.unwrap().value.unwrap());
        values.map(|value| String::from_utf8(value.to_vec()).unwrap()).collect()
    }

    /// Blocks while the broker is frozen.
    pub(crate) async fn thaw(&self, broker: u32) {
        self.wait(|state| !state.frozen.contains(&broker)).await;
    }

    /// Waits until the state satisfies a condition.
    pub(crate) async fn wait(&self, wanted: impl Fn(&State) -> bool) {
        let mut changed = self.changed.subscribe();
        while !wanted(&self.state()) {
            changed.changed().await.unwrap();
        }
    }
}

impl State {
    pub(crate) fn create(&mut self, topic: &str, partitions: u32) {
        self.topics_made += 1;
        let id = format!("00000000-0000-4000-8000-{:012x}", self.topics_made);
        let (created, configs) = (self.topics_made as i64, BTreeMap::new());
        let made = Topic { id, created, configs, partitions: Vec::new() };
        self.topics.insert(topic.to_owned(), made);
        self.add_partitions(topic, partitions);
    }

    pub(crate) fn add_partitions(&mut self, topic: &str, more: u32) {
        let brokers = self.addresses.len() as u32;
        let partitions = &mut self.topics.get_mut(topic).unwrap().partitions;
        for _ in 0..more {
            let leader = partitions.len() as u32 % brokers + 1;
            partitions.push(Partition { leader, epoch: 1, ..Partition::default() });
        }
    }

    pub(crate) fn partition(&mut self, topic: &str, partition: usize) -> Option<&mut Partition> {
        self.topics.get_mut(topic)?.partitions.get_mut(partition)
    }

    pub(crate) fn move_leader(&mut self, topic: &str, partition: usize, to: u32) {
        let partition = self.partition(topic, partition).unwrap();
        (partition.leader, partition.epoch) = (to, partition.epoch + 1);
    }

    /// Returns the redirect error if `broker` is not the leader.
    pub(crate) fn check_leader(
        &mut self,
        broker: u32,
        topic: &str,
        topic_id: &str,
        partition: usize,
    ) -> Result<(), Error> {
        let addresses = self.addresses.clone();
        let unknown = |code| Err(Error::new(code, format!("no {topic}/{partition} here")));
        let Some(found) = self.topics.get_mut(topic) else {
            return unknown(ErrorCode::UnknownTopicOrPartition);
        };
        if !topic_id.is_empty() && topic_id != found.id {
            return unknown(ErrorCode::UnknownTopicId);
        }
        let Some(found) = found.partitions.get(partition) else {
            return unknown(ErrorCode::UnknownTopicOrPartition);
        };
        if found.leader == broker {
            return Ok(());
        }
        let error = Error::new(ErrorCode::NotLeader, format!("broker {broker} does not lead"));
        let address = addresses.get(&found.leader).cloned();
        Err(error.with_leader(Some(LeaderHint::new(BrokerId(found.leader), address, found.epoch))))
    }
}

impl Partition {
    /// Appends a batch like a real partition: validates it, checks its sequence and deduplicates
    /// it.
    pub(crate) fn append(&mut self, bytes: &Bytes, limit: usize) -> Result<Appended, Error> {
        let limits = batch::Limits { batch_bytes_max: limit };
        let info = batch::check(bytes, &limits)
            .map_err(|error| Error::new(error.error_code(), error.to_string()))?;
        let reject = |code| Err(Error::new(code, "by its sequence"));
        let (first, count) = (info.base_sequence, info.count);
        if info.has_producer() {
            let epoch = info.producer_epoch.0;
            let known = self.producers.get(&info.producer_id.0);
            match known {
                None if first != 0 => return reject(ErrorCode::UnknownProducerId),
                Some(known) if epoch < known.epoch => {
                    return reject(ErrorCode::InvalidProducerEpoch);
                }
                Some(known) if epoch > known.epoch && first != 0 => {
                    return reject(ErrorCode::OutOfOrderSequence);
                }
                Some(known) if epoch == known.epoch => {
                    let again = known.last.iter().find(|last| (last.0, last.1) == (first, count));
                    if let Some((.., base_offset)) = again {
                        return Ok(Appended { base_offset: *base_offset, duplicate: true });
                    }
                    let (base, records, _) = *known.last.back().unwrap();
                    if base + records as i32 != first {
                        return reject(ErrorCode::OutOfOrderSequence);
                    }
                }
                _ => {}
            }
            let known = self.producers.entry(info.producer_id.0).or_default();
            if known.epoch != epoch {
                known.last.clear();
            }
            known.epoch = epoch;
            known.last.push_back((first, count, self.next_offset));
            if known.last.len() > 5 {
                known.last.pop_front();
            }
        }
        let base_offset = self.next_offset;
        let mut stamped = bytes.to_vec();
        batch::stamp_in_place(&mut stamped, Offset(base_offset), self.epoch);
        self.log.push((base_offset, stamped.into()));
        self.next_offset += u64::from(count);
        Ok(Appended { base_offset, duplicate: false })
    }
}

/// Appends records directly to a partition, as one batch.
pub(crate) fn fill(world: &World, topic: &str, partition: usize, values: &[(&str, i64)]) {
    let mut builder = batch::Builder::new();
    for (value, time) in values {
        let value = Some(value.as_bytes());
        let record =
            batch::NewRecord { value, timestamp: Timestamp(*time), ..batch::NewRecord::default() };
        builder.push(&record).unwrap();
    }
    let bytes = builder.finish(batch::Codec::None, None).unwrap();
    world.change(|state| {
        state.partition(topic, partition).unwrap().append(&bytes, 1 << 21).map(drop).unwrap()
    });
}

/// A generous timeout that no passing test should reach.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(20);
