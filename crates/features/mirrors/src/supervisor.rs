//! Keeps the tasks of the running mirrors alive, and stops all others.

use std::sync::Arc;
use std::time::Duration;

use tidelog_core::Core;
use tidelog_core::cluster::Cluster;
use tidelog_core::features::Internals;
use tidelog_core::tasks::Tasks;
use tidelog_state::partition::WriteMode;
use tidelog_types::RaftGroupId;
use tidelog_types::sync::MutexExt;
use tokio::time::timeout;

use crate::{MirrorRuntime, modes, records, sync};

/// How often the broker checks its tasks and partitions while the metadata does not change.
const INTERVAL: Duration = Duration::from_millis(500);

/// Runs until the broker stops. It is idle in a cluster without mirrors and write modes.
pub(crate) async fn supervise(core: Arc<Core>, cluster: Arc<Cluster>) {
    let mut metadata = cluster.machine_changes();
    let copiers = Tasks::default();
    let jobs = Tasks::default();
    loop {
        let tables = Arc::clone(metadata.borrow_and_update().mirrors());
        // A broker that replays old metadata must not contact the sources that it names.
        let running = tables
            .all()
            .iter()
            .filter(|(_, mirror)| mirror.is_running() && cluster.has_caught_up());
        let running: Vec<_> = running.map(|(name, _)| name).collect();
        let controlled = if cluster.controller() == Some(cluster.me) { &running[..] } else { &[] };
        keep(&copiers, &running, |name| {
            records::copy(Arc::clone(&core), Arc::clone(&cluster), name)
        });
        keep(&jobs, controlled, |name| sync::run(Arc::clone(&core), Arc::clone(&cluster), name));
        core.runtime::<MirrorRuntime>().sources.locked().retain(|name, _| running.contains(&name));
        core.runtime::<MirrorRuntime>().jobs.locked().retain(|name, _| controlled.contains(&name));
        core.runtime::<MirrorRuntime>()
            .observations
            .locked()
            .retain(|group, _| is_mirror(&cluster, *group));
        cluster.cleanable.locked().retain(|group, _| tables.copying(group.topic).is_some());
        let is_closed = if tables.is_empty() {
            metadata.changed().await.is_err()
        } else {
            modes::apply_all(&core, &cluster).await;
            matches!(timeout(INTERVAL, metadata.changed()).await, Ok(Err(_)))
        };
        if is_closed {
            return;
        }
    }
}

fn is_mirror(cluster: &Cluster, group: RaftGroupId) -> bool {
    let writes =
        cluster.hosted.find(group).and_then(|replica| Some(replica.partition()?.write_state()));
    writes.is_some_and(|writes| writes.mode == WriteMode::Mirror)
}

/// Keeps one task running for each of `names`, and aborts the others.
fn keep<F: Future<Output = ()> + Send + 'static>(
    tasks: &Tasks<String>,
    names: &[&String],
    run: impl Fn(String) -> F,
) {
    tasks.abort_unless(|name, ()| names.contains(&name));
    for name in names {
        tasks.get_or_spawn(name, || ((), Box::pin(run((*name).clone()))));
    }
}
