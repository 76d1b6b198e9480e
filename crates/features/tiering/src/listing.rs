//! Compares what the store lists for a partition with its manifest and its log.

use std::collections::BTreeSet;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tidelog_core::partition::epoch_end;
use tidelog_raft::Partition;
use tidelog_remote::{Folder, ObjectKind};
use tidelog_state::archive::{ObjectId, Origin, Row};
use tidelog_state::partition::WriteState;
use tidelog_types::{CollectTree, Offset, Term};

use crate::store::{Context, concurrently};
use crate::{StoreError, call_failed};

/// An object that this cluster owns, and that the manifest does not name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Unreferenced {
    pub(crate) kind: ObjectKind,
    pub(crate) name: String,
    pub(crate) id: ObjectId,
    /// The term of its upload, unless a predecessor of the topic has uploaded it.
    pub(crate) term: Option<Term>,
    /// Whether it may be the only copy of records that this log lacks.
    pub(crate) is_orphaned: bool,
}

/// Lists the unreferenced objects. Fails if any part of the manifest cannot be read.
pub(crate) fn unreferenced<'a>(
    cx: &'a Context,
    partition: &'a Partition,
) -> BoxFuture<'a, Result<BTreeSet<Unreferenced>, StoreError>> {
    async move {
        let group = partition.group();
        let referenced = referenced(cx, partition).await?;
        let mut origins = origins(cx, partition);
        origins.retain(|origin| cx.cluster.machine().owns_objects_of(origin.cluster));
        let mut found = BTreeSet::new();
        for origin in origins {
            let is_own = origin == cx.bucket.origin(group.topic);
            for kind in ObjectKind::ALL {
                let folder = Folder::partition(origin, group.partition, kind);
                for (id, _) in cx.bucket.ids(&folder).await? {
                    if !referenced.contains(&id) {
                        let is_orphaned = kind == ObjectKind::Data
                            && if is_own {
                                is_orphaned(partition, id).await?
                            } else {
                                let log_start = partition.watermarks().progress.log_start;
                                is_unrestored(
                                    Offset(id.number),
                                    log_start,
                                    &partition.write_state(),
                                )
                            };
                        found.insert(Unreferenced {
                            kind,
                            name: folder.object(id),
                            id,
                            term: is_own.then_some(id.term),
                            is_orphaned,
                        });
                    }
                }
            }
        }
        Ok(found)
    }
    .boxed()
}

/// The topic itself, and each earlier topic that it was restored from.
pub(crate) fn origins(cx: &Context, partition: &Partition) -> Vec<Origin> {
    let topic = partition.group().topic;
    [&[cx.bucket.origin(topic)], cx.cluster.machine().tiering().ancestors(topic)].concat()
}

/// Whether a data object reaches beyond the end of its term in this log. It then has acknowledged
/// records that an unsafe recovery or a power loss took from the log, and may be their only copy.
pub(crate) async fn is_orphaned(partition: &Partition, id: ObjectId) -> Result<bool, StoreError> {
    Ok(epoch_end(partition, id.term).await.map_err(call_failed)? < Some(Offset(id.number)))
}

/// Of the listed objects that have `offset`, the one from the latest leader that reaches furthest.
pub(crate) fn best_at(rows: &[Row], offset: Offset) -> Option<Row> {
    rows.iter()
        .filter(|row| row.extent.contains(offset))
        .max_by_key(|row| (row.id.term, row.extent.end))
        .copied()
}

/// Whether a predecessor's data object that ends at `end` reaches beyond what was restored from it, because that cluster
/// was still running.
fn is_unrestored(end: Offset, log_start: Offset, writes: &WriteState) -> bool {
    let is_in_gap = writes.gaps.iter().any(|gap| gap.start < end && end < gap.end);
    end > log_start && (is_in_gap || end > writes.handover.start)
}

/// The committed manifest, and all objects that it names.
pub(crate) async fn referenced(
    cx: &Context,
    partition: &Partition,
) -> Result<BTreeSet<ObjectId>, StoreError> {
    let archive = partition.archive();
    let manifest =
        partition.remote().expect("the broker has an object store").manifest(&archive).await?;
    let pages = manifest.rows.iter().filter(|row| row.is_page());
    let paged =
        concurrently(pages.map(|page| cx.bucket.data_rows(partition.group().partition, *page)))
            .await?;
    let rows = manifest.rows.iter().chain(paged.iter().flatten());
    Ok(rows.map(|row| row.id).chain(archive.manifest.map(|(id, _)| id)).collect_tree())
}

#[cfg(test)]
mod tests {
    use tidelog_state::ClusterId;
    use tidelog_state::archive::{Extent, RowKind};
    use tidelog_types::TopicId;

    use super::*;

    #[test]
    fn an_object_with_records_that_no_restore_has_taken_is_kept() {
        let writes = WriteState {
            gaps: [Offset(10)..Offset(50), Offset(100)..Offset(200)].into_iter().collect(),
            handover: Offset(100)..Offset(200),
            ..WriteState::default()
        };
        for (why, end, log_start, expected) in [
            ("it was restored", 100, 0, false),
            ("it was uploaded after the restore", 101, 0, true),
            ("it has outgrown the gap", 300, 0, true),
            ("an earlier restore left it out", 11, 0, true),
            ("retention has passed it", 101, 101, false),
        ] {
            assert_eq!(is_unrestored(Offset(end), Offset(log_start), &writes), expected, "{why}");
        }
    }

    #[test]
    fn the_latest_leaders_object_wins_and_then_the_longest() {
        let row = |term, end| {
            let mut extent = Extent::empty(Offset(0));
            extent.end = Offset(end);
            let origin = Origin::new(ClusterId(1), TopicId(2));
            Row::new(origin, ObjectId::new(end, Term(term), 0), RowKind::Data, 1, &[extent])
        };
        let rows = [row(1, 30), row(2, 20), row(2, 10)];
        for (offset, expected) in [(5, Some(rows[1])), (20, Some(rows[0])), (30, None)] {
            assert_eq!(best_at(&rows, Offset(offset)), expected, "offset {offset}");
        }
    }
}
