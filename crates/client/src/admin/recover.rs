//! Unsafe recovery of Raft groups that have permanently lost their quorum.

use std::time::Duration;

use tidelog_proto::v1;
use tidelog_types::{BrokerId, LogIndex, Offset, PartitionId, Timestamp, TopicPartition};

use super::decode::{offset, topic_name};
use super::{Admin, admin};
use crate::Error;

/// The extra time that the client waits, on top of the timeout in its recovery request. The broker
/// thus times out first, and can report partial results.
const SLACK: Duration = Duration::from_secs(5);

/// The result of an unsafe recovery. The recovery takes Raft groups that have lost their quorum,
/// and restarts each from one surviving replica. After a dry run, this describes what would be
/// done.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct UnsafeRecovery {
    /// The brokers that are declared permanently lost.
    pub lost: Vec<BrokerId>,
    /// The brokers in `lost` that are running. Only their damaged replicas are given up.
    pub damaged: Vec<BrokerId>,
    /// The affected Raft groups, starting with the metadata Raft group.
    pub groups: Vec<RecoveredGroup>,
    /// The partitions that have no surviving replica.
    pub gone: Vec<TopicPartition>,
}

/// A Raft group that is recovered from the replica on one surviving broker.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RecoveredGroup {
    /// The partition, or `None` for the metadata Raft group.
    pub partition: Option<TopicPartition>,
    /// The log end offset of the surviving replica.
    pub end_offset: Offset,
    /// The surviving replica's high watermark. Records below it are known to be committed.
    pub high_watermark: Offset,
    /// When the last surviving entry was appended.
    pub append_time: Timestamp,
    /// The index of the log entry that restarted the Raft group from the surviving replica, or
    /// `None` if the group has not been recovered.
    pub recovered_at: Option<LogIndex>,
    /// The reason why the Raft group was not recovered, if there is one.
    pub refusal: Option<String>,
}

impl Admin {
    /// Forces Raft groups that have permanently lost their quorum to continue with only the replica
    /// on `broker`, which must be the broker at `address`. Waits up to `within`, and returns the
    /// outcome for each Raft group.
    ///
    /// **This can lose acknowledged records**: anything that only the `lost` brokers had is gone.
    /// Those brokers are fenced and must never return.
    ///
    /// If `partitions` is empty, recovers every Raft group that needs it, including the metadata.
    ///
    /// # Errors
    /// If the broker at `address` does not respond. Also if some broker can still reach one of the
    /// `lost` brokers, or if another surviving broker rejects the recovery. In these two cases,
    /// nothing is recovered.
    pub async fn unsafe_recover_at(
        &self,
        address: &str,
        broker: BrokerId,
        lost: &[BrokerId],
        partitions: &[TopicPartition],
        within: Duration,
    ) -> Result<UnsafeRecovery, Error> {
        self.recover_at(address, broker, lost, partitions, false, within).await
    }

    /// Returns what [`Admin::unsafe_recover_at`] would do, without doing it. If `lost` is empty,
    /// every broker that does not respond is treated as lost.
    ///
    /// # Errors
    /// The same as [`Admin::unsafe_recover_at`].
    pub async fn plan_unsafe_recovery_at(
        &self,
        address: &str,
        broker: BrokerId,
        lost: &[BrokerId],
        partitions: &[TopicPartition],
    ) -> Result<UnsafeRecovery, Error> {
        let within = self.cluster.request_timeout();
        self.recover_at(address, broker, lost, partitions, true, within).await
    }

    async fn recover_at(
        &self,
        address: &str,
        broker: BrokerId,
        lost: &[BrokerId],
        partitions: &[TopicPartition],
        validate_only: bool,
        within: Duration,
    ) -> Result<UnsafeRecovery, Error> {
        let request = v1::UnsafeRecoverRequest {
            broker_id: broker.0,
            lost_broker_ids: lost.iter().map(|broker| broker.0).collect(),
            partitions: partitions.iter().map(v1::TopicPartition::from).collect(),
            validate_only,
            timeout_ms: u32::try_from(within.as_millis()).unwrap_or(u32::MAX),
        };
        let send = |channel| async move { admin(channel).unsafe_recover(request).await };
        // Let the broker time out first, so that it can report which Raft groups did not finish.
        let response = self.cluster.request(address, within + SLACK, send).await?;
        let groups = response.groups.into_iter().map(|group| read(address, group));
        let gone = response.gone.iter().map(TopicPartition::try_from);
        Ok(UnsafeRecovery {
            lost: response.lost_broker_ids.into_iter().map(BrokerId).collect(),
            damaged: response.damaged_broker_ids.into_iter().map(BrokerId).collect(),
            groups: groups.collect::<Result<_, _>>()?,
            gone: gone.collect::<Result<_, _>>()?,
        })
    }
}

fn read(address: &str, group: v1::RecoveredGroup) -> Result<RecoveredGroup, Error> {
    let partition = match group.topic.as_str() {
        "" => None,
        topic => Some(TopicPartition {
            topic: topic_name(address, topic)?,
            partition: PartitionId(group.partition),
        }),
    };
    Ok(RecoveredGroup {
        partition,
        end_offset: offset(address, group.end_offset)?,
        high_watermark: offset(address, group.high_watermark)?,
        append_time: Timestamp(group.append_time_ms),
        recovered_at: group.recovered_index.map(LogIndex),
        refusal: Some(group.refusal).filter(|refusal| !refusal.is_empty()),
    })
}
