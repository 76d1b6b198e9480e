//! Deletes exclusive queues once their connection has ended.

use std::sync::Arc;
use std::time::Duration;

use tidelog_core::cluster::Cluster;
use tidelog_core::features::Internals;
use tidelog_core::{Core, limits};
use tidelog_metadata::{Command, QueueChange};
use tidelog_state::queue::Owner;
use tidelog_types::sync::MutexExt;
use tokio::time::{Instant, sleep};
use tracing::{debug, info};

use crate::{Queue, QueueRuntime};

/// How often a broker looks for exclusive queues whose connection has ended.
const SWEEP_INTERVAL: Duration = Duration::from_secs(5);

/// How long a broker may be down before the controller deletes its clients' exclusive queues.
const OWNER_TIMEOUT: Duration = Duration::from_secs(30);

/// Keeps a connection's exclusive queues alive. After it is dropped, the next sweep deletes them.
#[derive(Debug)]
pub(crate) struct OwnerGuard {
    core: Arc<Core>,
    pub(crate) owner: Owner,
}

impl OwnerGuard {
    pub(crate) fn new(core: &Arc<Core>) -> Self {
        let owner = Owner::new(core.config.broker(), (core.env.node.entropy)());
        core.runtime::<QueueRuntime>().owners.locked().insert(owner.connection);
        Self { core: Arc::clone(core), owner }
    }
}

impl Drop for OwnerGuard {
    fn drop(&mut self) {
        self.core.runtime::<QueueRuntime>().owners.locked().remove(&self.owner.connection);
    }
}

/// Deletes the exclusive queues that a closing connection could not delete itself, because it or
/// its broker failed. Never completes.
pub(crate) async fn delete_orphans(core: Arc<Core>, cluster: Arc<Cluster>) {
    loop {
        sleep(SWEEP_INTERVAL).await;
        let machine = cluster.machine();
        let down = cluster.down_brokers.borrow().as_ref().map(|it| it.longer_than(OWNER_TIMEOUT));
        let is_gone = |owner: Owner| match &down {
            _ if owner.broker == cluster.me.broker => {
                !core.runtime::<QueueRuntime>().owners.locked().contains(&owner.connection)
            }
            Some(down) => down.contains(&owner.broker) || machine.broker(owner.broker).is_none(),
            None => false,
        };
        for queue in machine.queues().all().filter(|queue| queue.owner.is_some_and(is_gone)) {
            delete_unused(&cluster, queue).await;
        }
    }
}

/// Deletes a queue that is no longer used. If that fails, the caller tries again later.
pub(crate) async fn delete_unused(cluster: &Cluster, queue: &Queue) {
    let command = Command::ChangeQueues { change: QueueChange::Delete(queue.id) };
    match cluster.propose(&command, Instant::now() + limits::ADMIN_TIMEOUT_DEFAULT).await {
        Ok(_) => info!(queue = %queue.name, "deleted an unused queue"),
        Err(err) => debug!(queue = %queue.name, %err, "cannot delete an unused queue"),
    }
}
