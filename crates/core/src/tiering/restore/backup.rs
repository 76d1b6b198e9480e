//! Reads what the store has of a cluster, a topic or a partition.

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tidelog_proto::v1::RestoredTopic;
use tidelog_remote::{Folder, ObjectKind};
use tidelog_state::archive::{Extent, Manifest, Origin, PartitionBackup};
use tidelog_state::group;
use tidelog_state::metadata::{ClusterId, Machine};
use tidelog_types::{PartitionId, Timestamp};

use crate::tiering::inventory::best_at;
use crate::tiering::store::{Context, concurrently, parse_cluster};
use crate::tiering::{StoreError, failed, snapshots};

/// Finds the only other cluster that has a backup and no successor.
pub(in crate::tiering) async fn only_cluster(cx: &Context) -> Result<ClusterId, StoreError> {
    let mut found = Vec::new();
    for folder in cx.bucket.list(&Folder::ROOT).await?.folders {
        if let Some(id) = parse_cluster(&folder).filter(|id| *id != cx.bucket.cluster())
            && !cx.bucket.ids(&Folder::metadata(id)).await?.is_empty()
            && !is_superseded(cx, id).await?
        {
            found.push(id);
        }
    }
    match found[..] {
        [id] => Ok(id),
        [] => Err(failed(
            "the object store has no backup of another cluster that was not taken over: check \
             remote.url",
        )),
        _ => {
            let lines = concurrently(found.into_iter().map(|id| describe(cx, id))).await?;
            Err(failed(format_args!(
                "the object store has several clusters, so choose one with --cluster: {}",
                lines.join("; ")
            )))
        }
    }
}

/// A cluster's metadata, and when it was uploaded.
pub(in crate::tiering) async fn metadata(
    cx: &Context,
    cluster: ClusterId,
) -> Result<(Timestamp, Machine), StoreError> {
    let found = snapshots::newest(cx, &Folder::metadata(cluster), Machine::decode)
        .await
        .map_err(with_advice)?;
    found.ok_or_else(|| failed(format_args!("the object store has no backup of cluster {cluster}")))
}

/// A cluster's coordinators.
pub(in crate::tiering) async fn coordinators(
    cx: &Context,
    cluster: ClusterId,
) -> Result<Vec<group::Machine>, StoreError> {
    let root = &Folder::offsets(cluster);
    let read = |name: String| async move {
        snapshots::newest(cx, &root.child(name), group::Machine::decode).await.map_err(with_advice)
    };
    let found = concurrently(cx.bucket.list(root).await?.folders.into_iter().map(read)).await?;
    Ok(found.into_iter().flatten().map(|(_, machine)| machine).collect())
}

/// Summarizes a topic for a preview. `origin` is `None` if it never used the store.
pub(in crate::tiering) async fn of_topic(
    cx: &Context,
    name: String,
    origin: Option<Origin>,
    partitions: u32,
) -> Result<RestoredTopic, StoreError> {
    let read =
        |number| async move { Ok(of_partition(cx, origin, PartitionId(number)).await?.0.extent()) };
    let extents: Vec<Extent> = concurrently((0..partitions).map(read)).await?;
    Ok(RestoredTopic {
        name,
        partitions,
        is_tiered: origin.is_some(),
        bytes: extents.iter().map(|extent| extent.bytes).sum(),
        last_append_time_ms: extents
            .iter()
            .filter(|extent| !extent.is_empty())
            .map(|extent| extent.last_append.0)
            .max(),
    })
}

/// A partition's newest manifest, with the data objects that continue it. So the loss of a manifest
/// cannot silently hide records.
pub(in crate::tiering) fn of_partition(
    cx: &Context,
    origin: Option<Origin>,
    partition: PartitionId,
) -> BoxFuture<'_, Result<(Manifest, PartitionBackup), StoreError>> {
    async move {
        let Some(origin) = origin else { return Ok(Default::default()) };
        let folder = |kind| Folder::partition(origin, partition, kind);
        let newest = cx.bucket.ids(&folder(ObjectKind::Manifest)).await?.pop().map(|(id, _)| id);
        let (mut manifest, backup) = match newest {
            Some(id) => {
                cx.bucket.manifest(&folder(ObjectKind::Manifest), id).await.map_err(with_advice)?
            }
            None => Default::default(),
        };
        let mut later = cx.bucket.ids(&folder(ObjectKind::Data)).await?;
        later.retain(|(id, _)| {
            id.number > manifest.end().0 && Some(id.term) >= newest.map(|newest| newest.term)
        });
        let rows = concurrently(
            later.into_iter().map(|listed| cx.bucket.row_from_footer(origin, partition, listed)),
        )
        .await
        .map_err(with_advice)?;
        if newest.is_none() {
            manifest.trim(rows.iter().map(|row| row.extent.start).min().unwrap_or_default());
        }
        while let Some(row) = best_at(&rows, manifest.end()) {
            manifest.push(row);
        }
        if rows.iter().any(|row| row.extent.end > manifest.end()) {
            return Err(failed(format_args!(
                "{} has no object with offset {}, but later ones: delete those, or else the \
                 earlier ones and the manifests",
                folder(ObjectKind::Data),
                manifest.end()
            )));
        }
        Ok((manifest, backup))
    }
    .boxed()
}

/// Whether a cluster that has taken over from `id` has a backup of what it has restored.
async fn is_superseded(cx: &Context, id: ClusterId) -> Result<bool, StoreError> {
    let Some(successor) = cx.successor(id).await? else { return Ok(false) };
    let backup = snapshots::newest(cx, &Folder::metadata(successor), Machine::decode)
        .await
        .map_err(with_advice)?;
    Ok(backup.is_some_and(|(_, backup)| backup.tiering().restored_from() == Some(id)))
}

async fn describe(cx: &Context, id: ClusterId) -> Result<String, StoreError> {
    let (time, machine) = metadata(cx, id).await?;
    let topics = machine.live_topics().filter(|topic| !topic.id.is_internal()).count();
    let minutes = cx.core.now().0.saturating_sub(time.0).max(0) / 60_000;
    let source =
        machine.tiering().restored_from().map(|source| format!(", restored from {source}"));
    Ok(format!(
        "{id} (topics: {topics}, last changed {minutes} min ago{})",
        source.unwrap_or_default()
    ))
}

/// A restore never falls back to older data by itself.
fn with_advice(err: StoreError) -> StoreError {
    if err.is_damage() {
        failed(format_args!("{err}; delete it to restore from the objects before it"))
    } else {
        err
    }
}
