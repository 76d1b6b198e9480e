//! The state of tiered storage.

use std::ops::Range;
use std::time::Duration;

use tidelog_proto::v1;
use tidelog_types::{Offset, PartitionId, Timestamp, TopicId, TopicName};

use super::MoveReport;
use crate::Error;
use crate::mirrors::{topic_name, unless_empty};

/// A cluster's use of its object store.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RemoteStatus {
    /// The brokers' `remote.url`.
    pub url: Option<String>,
    /// The topics, sorted by name.
    pub topics: Vec<RemoteTopic>,
    /// The deleted topics that can be restored.
    pub deleted: Vec<RestorableTopic>,
    /// The problems that belong to no partition.
    pub problems: Vec<String>,
    /// The id of the cluster that this one was restored from.
    pub restored_from: Option<String>,
    /// Whether that restore is still running.
    pub is_restoring: bool,
    /// Whether this cluster owns that cluster's objects.
    pub has_taken_over: bool,
    /// The reports of this cluster's restores, oldest first.
    pub reports: Vec<MoveReport>,
}

/// A topic's use of the store.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RemoteTopic {
    /// The topic.
    pub name: TopicName,
    /// `on`, `off`, `deleting` or `restoring`.
    pub state: String,
    /// The partitions, in order.
    pub partitions: Vec<RemotePartition>,
}

/// A partition's use of the store, as its leader sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RemotePartition {
    /// The partition.
    pub partition: PartitionId,
    /// The offsets in the store, unless the partition has no leader.
    pub remote: Option<Range<Offset>>,
    /// The offsets on the leader's disk.
    pub local: Option<Range<Offset>>,
    /// The size of the records in the store.
    pub remote_bytes: u64,
    /// The number of data objects.
    pub objects: u64,
    /// The size of the leader's log.
    pub local_bytes: u64,
    /// An estimate of the bytes that wait for their upload.
    pub pending_bytes: u64,
    /// The age of the oldest record among them.
    pub lag: Duration,
    /// Why an upload, an eviction, a read or the restore fails on some replica.
    pub problem: Option<String>,
    /// Whether its restore has yet to finish.
    pub is_restoring: bool,
}

/// A deleted topic whose objects still exist.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RestorableTopic {
    /// The topic.
    pub name: TopicName,
    /// When it was deleted.
    pub deleted: Timestamp,
    /// When its objects will be deleted.
    pub expiry: Timestamp,
    /// The id that it had, unless the broker is too old to tell.
    pub id: Option<TopicId>,
}

impl RemoteStatus {
    pub(super) fn from_proto(wire: v1::DescribeRemoteResponse) -> Result<Self, Error> {
        let topic = |wire: v1::RemoteTopic| {
            Ok(RemoteTopic {
                name: topic_name(&wire.name)?,
                state: wire.state,
                partitions: wire.partitions.into_iter().map(RemotePartition::from_proto).collect(),
            })
        };
        let deleted = |wire: v1::RestorableTopic| {
            Ok(RestorableTopic {
                name: topic_name(&wire.name)?,
                deleted: Timestamp(wire.deleted_time_ms),
                expiry: Timestamp(wire.expiry_time_ms),
                id: wire.id.parse().ok(),
            })
        };
        Ok(Self {
            url: unless_empty(wire.url),
            topics: wire.topics.into_iter().map(topic).collect::<Result<_, Error>>()?,
            deleted: wire.deleted.into_iter().map(deleted).collect::<Result<_, Error>>()?,
            problems: wire.problems,
            restored_from: unless_empty(wire.restored_from),
            is_restoring: wire.is_restoring,
            has_taken_over: wire.has_taken_over,
            reports: wire.reports.into_iter().map(MoveReport::from_proto).collect(),
        })
    }
}

impl RemoteTopic {
    /// Whether the topic refuses clients until its restore has finished.
    #[must_use]
    pub fn is_restoring(&self) -> bool {
        self.state == "restoring"
    }
}

impl RemotePartition {
    fn from_proto(wire: v1::RemotePartition) -> Self {
        Self {
            partition: PartitionId(wire.partition),
            remote: wire.remote.map(Range::from),
            local: wire.local.map(Range::from),
            remote_bytes: wire.remote_bytes,
            objects: wire.objects,
            local_bytes: wire.local_bytes,
            pending_bytes: wire.pending_bytes,
            lag: Duration::from_millis(wire.lag_ms),
            problem: unless_empty(wire.problem),
            is_restoring: wire.is_restoring,
        }
    }
}
