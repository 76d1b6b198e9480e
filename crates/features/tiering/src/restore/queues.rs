//! Rewinds the queues of a partition to the complete time, so that they repeat each job whose output may be
//! lost.
//!
//! Older manifests hold older queue tables. A job is unfinished after the restore if it is unfinished in any
//! manifest from the complete time on. The oldest of them alone would not do, because a redrive or a seek
//! revives finished jobs.

use tidelog_remote::{Folder, ObjectKind};
use tidelog_state::archive::{Origin, PartitionBackup};
use tidelog_state::queue::{Queue, Start, Table};
use tidelog_types::{Offset, PartitionId, RaftGroupId, Timestamp};

use super::archived::Archived;
use crate::StoreError;
use crate::store::{Context, damage};

/// Makes the jobs in `found` unfinished that may have been finished after `time`.
pub(crate) async fn rewind(
    cx: &Context,
    origin: Origin,
    group: RaftGroupId,
    time: Timestamp,
    found: &mut Archived,
) -> Result<(), StoreError> {
    let mut tables = found.backup.queues.all().clone();
    if tables.is_empty() {
        return Ok(());
    }
    let machine = cx.cluster.machine();
    let log_start = found.manifest.log_start;
    let mut add = |earlier: &PartitionBackup| {
        for queue in machine.queues().on_topic(group.topic) {
            let Some(table) = tables.get_mut(&queue.id) else { continue };
            let earlier = earlier.queues.all().get(&queue.id).cloned().unwrap_or_else(|| {
                let cursor = first_job(queue, group.partition, log_start, earlier.high_watermark);
                Table::new(cursor, table.retains)
            });
            add_unfinished(table, earlier, log_start);
        }
    };

    // A manifest does not say when its tables were captured. But that was before the append of the record at
    // its high watermark, and so before the complete time of each manifest that reaches this offset.
    let folder = Folder::partition(origin, group.partition, ObjectKind::Manifest);
    let mut ids = cx.bucket.ids(&folder).await?;
    let mut end_at_time: Option<Offset> = None;
    loop {
        let Some((id, _)) = ids.pop() else {
            // No manifest is old enough, so the queues start from the beginning.
            add(&PartitionBackup::default());
            break;
        };
        let Ok((manifest, backup)) = damage(cx.bucket.manifest(&folder, id).await)? else {
            continue;
        };
        add(&backup);
        if backup.provenance.is_some_and(|provenance| provenance.complete_to <= time) {
            end_at_time = end_at_time.max(Some(manifest.end()));
        }
        if Some(backup.high_watermark) <= end_at_time {
            break;
        }
    }

    // Replace the tables, and keep their revision.
    found.backup.queues.fit_to_restore(found.manifest.end(), |_| false);
    for (id, table) in tables {
        found.backup.queues.add_if_missing(id, table);
    }
    Ok(())
}

/// The lowest offset that a queue can have started at, if it had no table at this `high_watermark`.
pub(crate) fn first_job(
    queue: &Queue,
    partition: PartitionId,
    log_start: Offset,
    high_watermark: Offset,
) -> Offset {
    let skips_backlog =
        queue.start == Start::Latest && !queue.owns_topic && partition.0 < queue.initial_partitions;
    if skips_backlog { high_watermark.max(log_start) } else { log_start }
}

/// Makes each record from `log_start` on unfinished in `table` that is unfinished in `other`.
fn add_unfinished(table: &mut Table, mut other: Table, log_start: Offset) {
    if (table.cursor, &table.entries, &table.lanes) == (other.cursor, &other.entries, &other.lanes)
    {
        return;
    }
    // The history must belong to the lower cursor, or a later purge would skip the records again.
    if first_unread(&other) < first_unread(table) {
        (other.retains, other.has_had_consumer) = (table.retains, table.has_had_consumer);
        std::mem::swap(table, &mut other);
    }
    // Lanes cannot be merged, so the queue reads their records again.
    table.cursor = first_unread(table).max(log_start);
    table.lanes.clear();
    let retained = log_start..table.cursor;
    let mut entries = other.entries;
    entries.append(&mut table.entries);
    entries.retain(|offset, _| retained.contains(offset));
    table.dead_lettered.retain(|offset| *offset < retained.end && !entries.contains_key(offset));
    table.entries = entries;
}

/// The offset below which all unfinished records have an entry.
fn first_unread(table: &Table) -> Offset {
    table.lanes.values().map(|lane| lane.next).fold(table.cursor, Offset::min)
}
