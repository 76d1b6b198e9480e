//! Reads the snapshots that the store has of a cluster.

use tidelog_metadata::Machine;
use tidelog_remote::Folder;
use tidelog_state::archive::RecoveryPoints;
use tidelog_state::{ClusterId, group};
use tidelog_types::Timestamp;

use crate::store::{Context, concurrently, parse_cluster};
use crate::{StoreError, failed, snapshots};

/// Finds the only other cluster that has a backup and no successor.
pub(crate) async fn only_cluster(cx: &Context) -> Result<ClusterId, StoreError> {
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

/// A cluster's metadata, with the number and the time of its upload.
pub(super) async fn metadata(
    cx: &Context,
    cluster: ClusterId,
) -> Result<(u64, Timestamp, Machine), StoreError> {
    let folder = Folder::metadata(cluster);
    let newest = cx.bucket.ids(&folder).await?.pop();
    let (id, size) = newest.ok_or_else(|| {
        failed(format_args!("the object store has no backup of cluster {cluster}"))
    })?;
    let (time, machine) = snapshots::read(cx, &folder.object(id), size, Machine::decode)
        .await
        .map_err(with_advice)?;
    Ok((id.number, time, machine))
}

/// The snapshots of a cluster's coordinators: the newest, or the last from before `until`.
pub(crate) async fn coordinators(
    cx: &Context,
    cluster: ClusterId,
    until: Option<Timestamp>,
) -> Result<Vec<group::Machine>, StoreError> {
    let root = &Folder::offsets(cluster);
    let read = |name: String| async move {
        let folder = root.child(name);
        for (id, size) in cx.bucket.ids(&folder).await?.into_iter().rev() {
            let (time, machine) =
                snapshots::read(cx, &folder.object(id), size, group::Machine::decode)
                    .await
                    .map_err(with_advice)?;
            if until.is_none_or(|until| time <= until) {
                return Ok(Some(machine));
            }
        }
        Ok(None)
    };
    let mut folders = cx.bucket.list(root).await?.folders;
    folders.sort();
    Ok(concurrently(folders.into_iter().map(read)).await?.into_iter().flatten().collect())
}

/// A cluster's recovery points, and when they were uploaded.
pub(crate) async fn points(
    cx: &Context,
    cluster: ClusterId,
) -> Result<Option<(Timestamp, RecoveryPoints)>, StoreError> {
    snapshots::newest(cx, &Folder::points(cluster), RecoveryPoints::decode)
        .await
        .map_err(with_advice)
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
    let (_, time, machine) = metadata(cx, id).await?;
    let time = points(cx, id).await.ok().flatten().map_or(time, |(time, _)| time);
    let topics = machine.live_topics().filter(|topic| !topic.id.is_internal()).count();
    let minutes = cx.core.now().0.saturating_sub(time.0).max(0) / 60_000;
    let source = machine.tiering().restored_from().map(|source| {
        format!(
            ", {} {source}",
            if machine.owns_objects_of(source) { "restored from" } else { "a rehearsal of" }
        )
    });
    Ok(format!(
        "{id} (topics: {topics}, last seen {minutes} min ago{})",
        source.unwrap_or_default()
    ))
}

/// A restore never falls back to older data by itself.
pub(super) fn with_advice(err: StoreError) -> StoreError {
    if err.is_damage() {
        failed(format_args!("{err}; delete it to restore from the objects before it"))
    } else {
        err
    }
}
