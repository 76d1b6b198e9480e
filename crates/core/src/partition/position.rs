//! Finds a position in a partition that this broker leads: confirms the leadership, then resolves
//! an offset, a time, or the start or end of the log.

use std::sync::Arc;

use tidelog_proto::v1::offset_spec::Spec;
use tidelog_proto::v1::{Error, OffsetBound};
use tidelog_raft::{Partition, Progress, ReadError, Watermarks};
use tidelog_types::transaction::Isolation;
use tidelog_types::{ErrorCode, Offset, RaftGroupId, Timestamp};
use tokio::time::timeout;

use crate::cluster::Cluster;
use crate::cluster::hosted::Replica;
use crate::produce::propose_error;
use crate::request::invalid;
use crate::{Session, limits};

/// Returns the partition if this broker leads it. Fails if the client knows a newer leader epoch
/// than this broker does.
pub(crate) fn serving(
    cluster: &Cluster,
    group: RaftGroupId,
    leader_epoch: Option<i32>,
) -> Result<(Arc<Replica>, Partition), Error> {
    let (replica, leadership) = cluster.serving(group)?;
    let deposed = leader_epoch.is_some_and(|known| leadership.term.to_leader_epoch() < known);
    match replica.partition().cloned() {
        Some(partition) if !deposed => Ok((replica, partition)),
        _ => Err(cluster.not_leader(group)),
    }
}

/// Returns watermarks that include everything committed before the call. A quorum confirms the
/// leadership first, so that a deposed leader cannot hide acknowledged records or reject a valid
/// offset.
pub(crate) async fn fresh_view(
    session: &Session,
    cluster: &Cluster,
    partition: &Partition,
) -> Result<Watermarks, Error> {
    let group = partition.group();
    let fresh = async {
        let confirmed = partition.linearize().await;
        confirmed.map_err(|err| propose_error(session, cluster, group, &err))?;
        // Read the watermarks from the partition, not from the Raft library (openraft). The library
        // can be behind: consumers can see records before it learns that their log entry was
        // applied.
        Ok(partition.watermarks())
    };
    let timed_out = |_| cluster.not_leader(group);
    timeout(limits::LINEARIZE_TIMEOUT, fresh).await.map_err(timed_out)?
}

/// The offset at which a read with `isolation` stops.
pub(crate) fn visible_end(
    partition: &Partition,
    view: &Watermarks,
    isolation: Isolation,
) -> Offset {
    match isolation {
        Isolation::ReadUncommitted => view.progress.high_watermark,
        _ => partition.last_stable_offset(view),
    }
}

/// Resolves `spec` to an offset between the log start and the high watermark.
pub(crate) async fn resolve(
    partition: &Partition,
    view: Watermarks,
    spec: &Spec,
    isolation: Isolation,
) -> Result<Offset, Error> {
    let Progress { log_start, high_watermark, .. } = view.progress;
    match spec {
        Spec::Offset(wire) => {
            let offset = Offset::from_wire(*wire);
            let offset = offset
                .ok_or_else(|| invalid(format!("offset is {wire}, but must not be negative")))?;
            if (log_start..=high_watermark).contains(&offset) {
                return Ok(offset);
            }
            Err(read_error(&ReadError::OutOfRange { offset, log_start, high_watermark }))
        }
        Spec::TimeMs(time) => {
            let end = visible_end(partition, &view, isolation);
            let found = find_time(partition, view, Timestamp(*time)).await?;
            Ok(found.map_or(end, |(offset, _)| offset.min(end)))
        }
        Spec::Bound(bound) => match OffsetBound::try_from(*bound) {
            Ok(OffsetBound::Earliest) => Ok(log_start),
            Ok(OffsetBound::Latest) => Ok(visible_end(partition, &view, isolation)),
            Ok(OffsetBound::Unspecified) | Err(_) => {
                Err(invalid(format!("bound is {bound}, but must be earliest or latest")))
            }
        },
    }
}

/// Finds the first record at or after `time`. The search covers all committed records, so it first
/// waits until they are on this replica's own disk.
pub(crate) async fn find_time(
    partition: &Partition,
    view: Watermarks,
    time: Timestamp,
) -> Result<Option<(Offset, Timestamp)>, Error> {
    wait_until_readable(partition, view.progress.high_watermark).await?;
    partition.offset_at(time).await.map_err(|err| read_error(&err))
}

/// The offset from which the log has lost no record to retention, and no tombstone to compaction.
pub(crate) fn complete_from(progress: &Progress) -> Offset {
    progress.log_start.max(progress.compaction.tombstones_to)
}

/// Waits until the committed records below `end` are on this replica's own disk.
pub(crate) async fn wait_until_readable(partition: &Partition, end: Offset) -> Result<(), Error> {
    let mut changes = partition.watch_watermarks();
    let is_readable = async { changes.wait_for(|now| now.readable >= end).await.is_ok() };
    if partition.watermarks().readable >= end
        || timeout(limits::LINEARIZE_TIMEOUT, is_readable).await == Ok(true)
    {
        return Ok(());
    }
    let message =
        "the leader has not written all committed records to its own disk yet: retry later";
    Err(Error::new(ErrorCode::OffsetNotAvailable, message).with_retry_after(limits::RETRY_AFTER))
}

/// Converts a failed read into a protocol error.
pub(crate) fn read_error(err: &ReadError) -> Error {
    let code = match err {
        ReadError::OutOfRange { .. } => ErrorCode::OffsetOutOfRange,
        ReadError::Corrupt(_) => ErrorCode::CorruptMessage,
        _ => ErrorCode::StorageError,
    };
    let mut error = Error::new(code, err.to_string());
    // A retry can succeed, because the broker repairs corruption from the other replicas.
    error.retriable |= matches!(err, ReadError::Corrupt(_));
    error
}
