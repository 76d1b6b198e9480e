//! Finds a position in a partition's log: an offset, a time, an epoch, or its start or end.

use tidelog_proto::v1::offset_spec::Spec;
use tidelog_proto::v1::{Error, OffsetBound};
use tidelog_raft::{Partition, Progress, ReadError, Watermarks};
use tidelog_types::Term;
use tidelog_types::transaction::Isolation;
use tidelog_types::{ErrorCode, Offset, Timestamp};
use tokio::time::timeout;

use super::read_error;
use crate::limits;
use crate::request::invalid;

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
pub async fn resolve(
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
        Spec::Retention(limits) => {
            let oldest = limits.appended_before_ms.map(Timestamp);
            let kept = partition.first_retained(oldest, limits.bytes).await;
            Ok(kept.map_err(|err| read_error(&err))?.clamp(log_start, high_watermark))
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
    find_readable_time(partition, time).await
}

/// Like [`find_time`], among the records that are on this replica's disk now.
pub(crate) async fn find_readable_time(
    partition: &Partition,
    time: Timestamp,
) -> Result<Option<(Offset, Timestamp)>, Error> {
    partition.offset_at(time).await.map_err(|err| read_error(&err))
}

/// When the record at `offset` was appended. `None` at the end of the log.
pub async fn append_time_at(
    partition: &Partition,
    offset: Offset,
) -> Result<Option<Timestamp>, Error> {
    partition.append_time_at(offset).await.map_err(|err| read_error(&err))
}

/// The offset after the last record of leader epoch `epoch`. `None` if the log never had records.
pub async fn epoch_end(partition: &Partition, epoch: Term) -> Result<Option<Offset>, Error> {
    partition.term_end(epoch).await.map_err(|err| read_error(&err))
}

/// The offset from which the log has lost no record to retention, and no tombstone to compaction.
pub fn complete_from(progress: &Progress) -> Offset {
    progress.log_start.max(progress.compaction.tombstones_to)
}

/// Waits until the committed records below `end` are on this replica's own disk.
pub async fn wait_until_readable(partition: &Partition, end: Offset) -> Result<(), Error> {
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
