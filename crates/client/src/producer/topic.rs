//! Routes a topic's records to the accumulators of its partitions.

use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex};

use tidelog_types::partitioner::KeyHash;
use tidelog_types::sync::MutexExt;
use tidelog_types::{PartitionId, TopicName, TopicPartition};
use tokio::sync::{Notify, OwnedSemaphorePermit};

use super::accumulator::{Accumulator, Change};
use super::completion::{Completion, Delivery};
use super::sender::{Partition, Sender};
use super::window::Identity;
use super::{Core, ProduceError, ProduceFailure, Record};
use crate::Error;
use crate::cluster::TopicMetadata;

/// Why a record was not appended.
pub(super) enum AppendError {
    /// The record was rejected permanently.
    Rejected(ProduceError),
    /// The topic's metadata must be loaded first.
    UnknownTopic(TopicName, OwnedSemaphorePermit),
    /// The partition is unknown, but may have been added since the last refresh.
    UnknownPartition(Error, OwnedSemaphorePermit),
}

impl AppendError {
    pub(super) fn rejected(reason: impl Into<ProduceFailure>) -> Self {
        Self::Rejected(ProduceError::new(reason, false))
    }
}

/// The producer's state for one topic.
pub(super) struct Topic {
    id: String,
    name: TopicName,
    identity: Identity,
    partitions: Vec<Arc<Partition>>,
    key_hash: KeyHash,
    /// The partition that currently receives the records without a key (the sticky partition of
    /// KIP-480).
    sticky: AtomicU32,
}

impl Topic {
    /// Starts a sender task for each partition.
    pub(super) fn start(
        core: &Arc<Core>,
        name: &TopicName,
        metadata: &TopicMetadata,
        identity: Identity,
    ) -> Self {
        let (id, name, sticky) = (metadata.id.clone(), name.clone(), AtomicU32::new(0));
        let topic = Self {
            id,
            name,
            identity,
            partitions: Vec::new(),
            key_hash: metadata.key_hash,
            sticky,
        };
        topic.with_new_partitions(core, metadata)
    }

    /// Returns a copy of this topic's state that has the hash and the new partitions in `metadata`,
    /// and starts a sender task for each new partition.
    pub(super) fn with_new_partitions(&self, core: &Arc<Core>, metadata: &TopicMetadata) -> Self {
        let (name, identity) = (&self.name, self.identity);
        let batch_bytes = core.batch_bytes(metadata);
        let mut tasks = core.tasks.locked();
        // Remove finished tasks, such as those of deleted topics, so that they don't accumulate in
        // the task set.
        while tasks.try_join_next().is_some() {}
        let present = self.partitions.len() as u32;
        let new = (present..metadata.partitions).map(|partition| {
            let id = PartitionId(partition);
            let (linger, ledger) = (Arc::clone(&core.linger), Arc::clone(&core.ledger));
            let accumulator = Accumulator::new(name.clone(), id, batch_bytes, linger, ledger);
            let (accumulator, changed) = (Mutex::new(accumulator), Notify::new());
            let partition = Arc::new(Partition { accumulator, changed });
            let name = TopicPartition { topic: name.clone(), partition: id };
            let (core, shared) = (Arc::clone(core), Arc::clone(&partition));
            tasks.spawn(Sender::new(core, name, metadata.id.clone(), shared, identity).run());
            partition
        });
        let partitions = self.partitions.iter().cloned().chain(new).collect();
        let (id, name, sticky) = (self.id.clone(), name.clone(), AtomicU32::new(0));
        let topic = Self { id, name, identity, partitions, key_hash: metadata.key_hash, sticky };
        topic.switch_sticky(core);
        topic
    }

    pub(super) fn id(&self) -> &str {
        &self.id
    }

    pub(super) const fn key_hash(&self) -> KeyHash {
        self.key_hash
    }

    pub(super) fn partitions(&self) -> u32 {
        self.partitions.len() as u32
    }

    /// Changes the batch size limit of all partitions.
    pub(super) fn limit(&self, batch_bytes: usize) {
        self.partitions.iter().for_each(|it| it.accumulator.locked().limit(batch_bytes));
    }

    pub(super) fn append(
        &self,
        core: &Core,
        record: &Record,
        space: OwnedSemaphorePermit,
    ) -> Result<Delivery, AppendError> {
        let partitions = self.partitions.len() as u32;
        let sticky = record.partition.is_none() && record.key.is_none();
        let chosen = match (record.partition, &record.key) {
            (Some(partition), _) => partition.0,
            (None, Some(_)) if partitions == 0 => 0,
            (None, Some(key)) => match &core.config.partitioner {
                Some(partitioner) => partitioner.partition(key, partitions),
                None => self.key_hash.partition(key, partitions),
            },
            (None, None) => self.sticky_partition(core),
        };
        let Some(partition) = self.partitions.get(chosen as usize) else {
            let topic = self.name.clone();
            let partition = PartitionId(chosen);
            let error = Error::UnknownPartition { topic, partition, partitions };
            return Err(AppendError::UnknownPartition(error, space));
        };
        let clock = &core.cluster.environment().clock;
        let appended = partition.accumulator.locked().append(record, || clock.now(), space);
        let (delivery, change) = appended.map_err(AppendError::Rejected)?;
        if change != Change::None {
            partition.changed.notify_one();
        }
        if sticky && change == Change::Closed {
            self.switch_sticky(core);
        }
        Ok(delivery)
    }

    /// Returns the partition for a record without a key. Such records keep going to the same
    /// partition until its current batch is closed (KIP-480).
    fn sticky_partition(&self, core: &Core) -> u32 {
        let sticky = self.sticky.load(Ordering::Relaxed);
        let open = |partition: &Arc<Partition>| partition.accumulator.locked().is_open();
        if self.partitions.get(sticky as usize).is_some_and(open) {
            return sticky;
        }
        self.switch_sticky(core)
    }

    /// Chooses a new partition for records without a key. Of two random partitions, it picks the
    /// one with fewer unsent batches, so that records don't pile up on a partition without a
    /// leader.
    fn switch_sticky(&self, core: &Core) -> u32 {
        let partitions = self.partitions.len() as u64;
        if partitions == 0 {
            return 0;
        }
        let random = core.cluster.environment().entropy.next();
        let (one, other) = (random % partitions, (random >> 32) % partitions);
        let backlog = |at: u64| {
            let partition = self.partitions.get(at as usize);
            partition.map_or(0, |partition| partition.accumulator.locked().backlog())
        };
        let chosen = if backlog(other) < backlog(one) { other } else { one } as u32;
        self.sticky.store(chosen, Ordering::Relaxed);
        chosen
    }

    /// Closes the open batches so that they are sent now. Returns a handle to the result of each
    /// batch that is not yet acknowledged or failed.
    pub(super) fn close_batches(&self) -> Vec<Arc<Completion>> {
        let partitions = self.partitions.iter();
        let pending = partitions.flat_map(|partition| {
            let mut accumulator = partition.accumulator.locked();
            accumulator.close();
            partition.changed.notify_one();
            accumulator.pending()
        });
        pending.collect()
    }

    /// Fails the unsent batches with the error `why`. Each partition's sender task ends once the
    /// batches that it has already encoded have a result.
    pub(super) fn end(&self, why: &ProduceError) {
        for partition in &self.partitions {
            for batch in partition.accumulator.locked().end(why.clone()) {
                batch.promise.complete(Err(why.clone()));
            }
            partition.changed.notify_one();
        }
    }

    pub(super) fn unfinished_records(&self) -> u64 {
        let batches = self.partitions.iter().flat_map(|it| it.accumulator.locked().pending());
        batches.map(|batch| u64::from(batch.records())).sum()
    }

    /// Returns whether any of the topic's batches has not been acknowledged or failed yet.
    pub(super) fn is_pending(&self) -> bool {
        self.partitions.iter().any(|partition| !partition.accumulator.locked().pending().is_empty())
    }
}
