//! Finds and reads the copies of a partition's records, for an upload or a repair.
//!
//! Replicas evict at different times. So a follower, and above all one that was down, can have the last good
//! copy of a damaged object. The leader then uploads the follower's records, and sends it no snapshot before.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use tidelog_core::Error;
use tidelog_core::partition::LogReader;
use tidelog_metadata::TierMode;
use tidelog_proto::v1::RecoverBlockRequest;
use tidelog_raft::Role;
use tidelog_remote::{Access, BLOCK_BYTES, Block};
use tidelog_state::archive::Damage;
use tidelog_types::transaction::Isolation;
use tidelog_types::{BrokerId, CollectTree, ErrorCode, Offset};

use crate::worker::Worker;
use crate::{StoreError, failed, status};

const READ_TIMEOUT: Duration = Duration::from_secs(20);

/// Where a leader reads records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Source {
    Disk,
    Follower(BrokerId),
    /// The intact blocks of a damaged object.
    Store,
}

/// What the other replicas have on their disks.
#[derive(Debug, Default)]
pub(crate) struct Copies {
    local: BTreeMap<BrokerId, Range<Offset>>,
    /// The replicas that have not responded.
    silent: BTreeSet<BrokerId>,
}

impl Copies {
    /// The followers that have `offset`.
    pub(crate) fn having(&self, offset: Offset) -> impl Iterator<Item = Source> + '_ {
        let holders = self.local.iter().filter(move |(_, local)| local.contains(&offset));
        holders.map(|(broker, _)| Source::Follower(*broker))
    }

    /// The offsets at which their logs start.
    pub(crate) fn starts(&self) -> impl Iterator<Item = Offset> + '_ {
        self.local.values().map(|local| local.start)
    }

    /// Fails if a replica that has not responded may have `offsets`.
    pub(crate) fn require_all(&self, offsets: &Range<Offset>) -> Result<(), StoreError> {
        self.silent.first().map_or(Ok(()), |broker| {
            Err(failed(format_args!(
                "broker {broker} may still have the records at offsets {} to {}: start it or, if its disk is lost, run `tidelog cluster replace` or `tidelog cluster drain`",
                offsets.start,
                offsets.end.0 - 1
            )))
        })
    }
}

impl Worker {
    /// Asks the other replicas what they have.
    pub(crate) async fn survey_copies(&self) -> Copies {
        let mut copies = Copies { silent: self.other_replicas(), ..Copies::default() };
        if copies.silent.is_empty() {
            return copies;
        }
        let survey = status::survey(&self.cx.core, &self.cx.cluster, &[self.group().topic]).await;
        for report in survey.of(self.group()) {
            if let Some(local) = report.partition.local
                && report.broker != self.cx.cluster.me.broker
            {
                copies.silent.remove(&report.broker);
                copies.local.insert(report.broker, local.into());
            }
        }
        copies
    }

    /// Reads a block with the first of `offsets`. Fails with `CORRUPT_MESSAGE` if `source` cannot supply it.
    pub(crate) async fn read_block(
        &self,
        source: Source,
        offsets: Range<Offset>,
    ) -> Result<Block, Error> {
        let mut block = match source {
            Source::Disk => self.read_disk(offsets.clone()).await?,
            Source::Follower(broker) => self.read_follower(broker, offsets.clone()).await?,
            Source::Store => self.read_store(offsets.start).await?,
        };
        block.batches.retain(|batch| batch.base_offset() < offsets.end);
        if block.end() <= Some(offsets.start) {
            let (code, place) = match source {
                Source::Disk => (ErrorCode::StorageError, "on the leader's disk yet"),
                _ => (ErrorCode::CorruptMessage, "in the copy"),
            };
            return Err(Error::new(code, format!("offset {} is not {place}", offsets.start)));
        }
        Ok(block)
    }

    /// Reads stable records, if there are any. Does not wait for the read throttle: uploads that fall behind
    /// the producers would fill the disk.
    pub(crate) async fn read_disk(&self, mut offsets: Range<Offset>) -> Result<Block, Error> {
        let mut reader = LogReader::new(self.partition.clone(), Isolation::ReadCommitted);
        let mut block = Block::default();
        while !offsets.is_empty() && block.bytes() < BLOCK_BYTES * 3 / 4 {
            let read =
                reader.read(&self.cx.core, offsets.start, BLOCK_BYTES - block.bytes()).await?;
            block.batches.extend(
                read.batches.into_iter().take_while(|batch| batch.base_offset() < offsets.end),
            );
            read.aborted.iter().for_each(|aborted| block.aborted.insert(aborted));
            let Some(next) = block.end().filter(|end| *end > offsets.start) else { break };
            offsets.start = next;
        }
        Ok(block)
    }

    /// Lets the leader send snapshots to the followers that have none of the damaged records. `lacking`
    /// remembers those between calls.
    pub(crate) async fn release_snapshots(&self, lacking: &mut (Damage, BTreeSet<BrokerId>)) {
        let leadership = *self.partition.leadership().borrow();
        let held_for = self.partition.snapshots_held_for();
        let Some(damage) = held_for.filter(|_| leadership.role == Role::Leader) else { return };
        let followers = self.other_replicas();
        // A leader without a quorum cannot commit a repair, and a closing archive needs none.
        if !leadership.ready || self.policy().mode == TierMode::Deleting {
            return self.partition.release_snapshots(&damage, followers);
        }
        if lacking.0 != damage {
            *lacking = (damage, BTreeSet::new());
        }
        if !(&followers & &self.cx.cluster.live_brokers()).is_subset(&lacking.1) {
            for (broker, local) in self.survey_copies().await.local {
                if !damage.overlaps(local.start.max(self.log_start())..local.end) {
                    lacking.1.insert(broker);
                }
            }
        }
        self.partition.release_snapshots(&damage, lacking.1.clone());
    }

    async fn read_follower(
        &self,
        broker: BrokerId,
        offsets: Range<Offset>,
    ) -> Result<Block, Error> {
        let request = RecoverBlockRequest {
            topic_id: self.group().topic.to_string(),
            partition: self.group().partition.0,
            start: offsets.start.0,
            end: offsets.end.0,
        };
        let unreachable = |reason| {
            Error::new(
                ErrorCode::StorageError,
                format!("cannot read from broker {broker}: {reason}"),
            )
        };
        let response = self.cx.cluster.forward(broker, &request, READ_TIMEOUT).await;
        let response = response.map_err(|err| err.or_else(unreachable))?;
        Ok(Block::decode(response.block, offsets.start, usize::MAX).unwrap_or_default())
    }

    async fn read_store(&self, from: Offset) -> Result<Block, Error> {
        let archive = self.partition.archive();
        self.remote().read(&archive, from, usize::MAX, Access::Once).await.map_err(|err| {
            let code =
                if err.is_damage() { ErrorCode::CorruptMessage } else { ErrorCode::StorageError };
            Error::new(code, err.to_string())
        })
    }

    fn other_replicas(&self) -> BTreeSet<BrokerId> {
        let raft = self.partition.raft_status();
        let brokers = raft.voters.iter().chain(&raft.learners).map(|node| node.broker);
        brokers.filter(|broker| *broker != self.cx.cluster.me.broker).collect_tree()
    }
}
