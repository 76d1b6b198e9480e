//! Deletes the objects of a deleted topic, once the topic can no longer be restored.

use std::collections::BTreeMap;
use std::time::Duration;

use tidelog_core::Core;
use tidelog_core::cluster::Cluster;
use tidelog_core::features::Internals;
use tidelog_metadata::{DeletedTopic, Machine, TieringChange};
use tidelog_remote::{Folder, ObjectKind};
use tidelog_state::partition::CLOCK_STEP_MS_MAX;
use tidelog_types::{PartitionId, Timestamp, TopicId};
use tokio::time::{Instant, sleep};
use tracing::info;

use crate::intent::Intent;
use crate::restore::archived::Archived;
use crate::store::{Context, propose};
use crate::{StoreError, TieringRuntime, snapshots};

const INTERVAL_MAX: Duration = Duration::from_secs(60);
/// How many deletions share one check of the store.
const OBJECTS_PER_CHECK: usize = 10_000;

/// By this time after a deletion, the topic's last uploads have ended.
const UPLOADS_END_AFTER: Duration = Duration::from_secs(300);

/// What the controller knows about a deleted topic.
#[derive(Clone, Copy, Debug)]
struct Seen {
    at: Instant,
    /// The wall-clock time at `at`, to detect a clock jump.
    time: Timestamp,
    has_objects: bool,
}

impl Seen {
    fn new(core: &Core) -> Self {
        Self { at: Instant::now(), time: core.now(), has_objects: false }
    }

    fn has_expired(self, core: &Core, cluster: &Cluster, topic: &DeletedTopic) -> bool {
        let now = core.now();
        let watched = self.at.elapsed();
        let jump_ms = now.0 - self.time.0 - watched.as_millis() as i64;
        is_due(now.0 - expiry(core, topic).0, jump_ms, watched >= core.config.remote.keep_deleted.0)
            && !cluster.node.skewed_clocks().contains(&cluster.me)
    }
}

/// Whether a topic may expire. The wall clock alone decides only if it has reached the expiry without a
/// jump. Otherwise the broker must have watched the topic for all of `remote.keep_deleted`.
fn is_due(overdue_ms: i64, jump_ms: i64, is_watched: bool) -> bool {
    is_watched || (0..=CLOCK_STEP_MS_MAX).contains(&overdue_ms) && jump_ms <= CLOCK_STEP_MS_MAX
}

/// When a topic can no longer be restored.
pub(crate) fn expiry(core: &Core, topic: &DeletedTopic) -> Timestamp {
    Timestamp(topic.time.0.saturating_add(core.config.remote.keep_deleted.0.as_millis() as i64))
}

/// Runs until the broker stops. It works while the broker is the controller.
pub(crate) async fn purge(cx: &Context) {
    let mut seen = BTreeMap::new();
    loop {
        sleep(INTERVAL_MAX.min(cx.core.config.remote.keep_deleted.0)).await;
        let tables = std::sync::Arc::clone(cx.cluster.machine().tiering());
        seen.retain(|id, _| tables.deleted().contains_key(id));
        let pass = async {
            for (id, topic) in tables.deleted() {
                let seen = seen.entry(*id).or_insert_with(|| Seen::new(&cx.core));
                if cx.cluster.controller() == Some(cx.cluster.me) && !tables.is_restoring_cluster()
                {
                    step(cx, *id, topic, seen).await?;
                }
            }
            Ok(())
        };
        cx.core
            .runtime::<TieringRuntime>()
            .problems
            .record("deletion of deleted topics", pass.await);
    }
}

/// Keeps the table bounded in a cluster whose topics ask for a store that it does not have.
pub(crate) async fn forget_without_store(core: &Core, cluster: &Cluster) {
    let mut seen = BTreeMap::new();
    loop {
        sleep(INTERVAL_MAX).await;
        let tables = std::sync::Arc::clone(cluster.machine().tiering());
        seen.retain(|id, _| tables.deleted().contains_key(id));
        for (id, topic) in tables.deleted() {
            let seen = seen.entry(*id).or_insert_with(|| Seen::new(core));
            if cluster.controller() == Some(cluster.me) && seen.has_expired(core, cluster, topic) {
                // The next pass tries again.
                _ = propose(cluster, TieringChange::Forget(*id)).await;
            }
        }
    }
}

async fn step(
    cx: &Context,
    id: TopicId,
    topic: &DeletedTopic,
    seen: &mut Seen,
) -> Result<(), StoreError> {
    if topic.is_expired {
        return delete_objects(cx, id, topic).await;
    } else if seen.has_expired(&cx.core, &cx.cluster, topic) {
        return cx.propose(TieringChange::Expire(id)).await;
    }
    // Short-lived topics, such as those of reply queues, often upload no records.
    if let [origin] = topic.origins[..]
        && !seen.has_objects
        && seen.at.elapsed() >= UPLOADS_END_AFTER
    {
        cx.confirm_store(Intent::Delete).await?;
        for partition in (0..topic.partitions).map(PartitionId) {
            seen.has_objects = Archived::read(cx, Some(origin), partition)
                .await
                .map_or(true, |found| !found.manifest.rows.is_empty());
            if seen.has_objects {
                return Ok(());
            }
        }
        cx.propose(TieringChange::Expire(id)).await?;
    }
    Ok(())
}

async fn delete_objects(cx: &Context, id: TopicId, topic: &DeletedTopic) -> Result<(), StoreError> {
    cx.confirm_store(Intent::Delete).await?;
    // A restore must not find the topic in the metadata without its objects.
    let backup =
        snapshots::newest(cx, &Folder::metadata(cx.bucket.cluster()), Machine::decode).await?;
    let is_needed = |backup: &Machine| {
        backup.may_have_objects(id)
            || backup.tiering().deleted().get(&id).is_some_and(|topic| !topic.is_expired)
    };
    if backup.is_some_and(|(_, backup)| is_needed(&backup)) {
        return Ok(());
    }
    let mut origins = topic.origins.clone();
    origins.retain(|origin| cx.cluster.machine().owns_objects_of(origin.cluster));
    let mut names = Vec::new();
    for origin in origins {
        for partition in 0..topic.partitions {
            for kind in ObjectKind::ALL {
                let folder = Folder::partition(origin, PartitionId(partition), kind);
                names.extend(cx.bucket.ids(&folder).await?.iter().map(|(id, _)| folder.object(id)));
            }
            if names.len() >= OBJECTS_PER_CHECK {
                cx.delete(std::mem::take(&mut names)).await?;
            }
        }
    }
    cx.delete(names).await?;
    info!(topic = %topic.name, %id, "deleted the objects of a deleted topic");
    cx.propose(TieringChange::Forget(id)).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wrong_clock_does_not_shorten_the_time_to_restore() {
        const DAY: i64 = 86_400_000;
        for (why, overdue_ms, jump_ms, is_watched, expires) in [
            ("too early", -1, 0, false, false),
            ("on time", 60_000, 0, false, true),
            ("a jump to the expiry", 1, DAY, false, false),
            ("a start with a fast clock", 30 * DAY, 0, false, false),
            ("long overdue and watched", 30 * DAY, 0, true, true),
            ("deleted under a fast clock", -30 * DAY, 0, true, true),
        ] {
            assert_eq!(is_due(overdue_ms, jump_ms, is_watched), expires, "{why}");
        }
    }
}
