//! Keeps the tasks of the running mirrors alive, and stops all others.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tidelog_state::partition::WriteMode;
use tidelog_types::RaftGroupId;
use tidelog_types::sync::MutexExt;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::timeout;

use super::{modes, records, sync};
use crate::Core;
use crate::cluster::Cluster;

/// How often the broker checks its tasks and partitions while the metadata does not change.
const INTERVAL: Duration = Duration::from_millis(500);

/// One task per mirror. Dropping this aborts them.
#[derive(Default)]
struct PerMirror {
    tasks: JoinSet<()>,
    handles: BTreeMap<String, AbortHandle>,
}

/// Runs until the broker stops. It is idle in a cluster without mirrors and write modes.
pub(crate) async fn supervise(core: Arc<Core>, cluster: Arc<Cluster>) {
    let mut metadata = cluster.machine_changes();
    let mut copiers = PerMirror::default();
    let mut jobs = PerMirror::default();
    loop {
        let tables = Arc::clone(metadata.borrow_and_update().mirrors());
        // A broker that replays old metadata must not contact the sources that it names.
        let running = tables
            .all()
            .iter()
            .filter(|(_, mirror)| mirror.is_running() && cluster.has_caught_up());
        let running: Vec<_> = running.map(|(name, _)| name).collect();
        let controlled = if cluster.controller() == Some(cluster.me) { &running[..] } else { &[] };
        copiers.keep(&running, |name| records::copy(Arc::clone(&core), Arc::clone(&cluster), name));
        jobs.keep(controlled, |name| sync::run(Arc::clone(&core), Arc::clone(&cluster), name));
        core.mirrors.sources.locked().retain(|name, _| running.contains(&name));
        core.mirrors.jobs.locked().retain(|name, _| controlled.contains(&name));
        core.mirrors.observations.locked().retain(|group, _| is_mirror(&cluster, *group));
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

impl PerMirror {
    fn keep<F: Future<Output = ()> + Send + 'static>(
        &mut self,
        names: &[&String],
        run: impl Fn(String) -> F,
    ) {
        while self.tasks.try_join_next().is_some() {}
        self.handles.retain(|name, task| {
            let is_kept = names.contains(&name) && !task.is_finished();
            if !is_kept {
                task.abort();
            }
            is_kept
        });
        for name in names {
            self.handles
                .entry((*name).clone())
                .or_insert_with_key(|name| self.tasks.spawn(run(name.clone())));
        }
    }
}
