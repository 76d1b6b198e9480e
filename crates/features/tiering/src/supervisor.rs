//! Runs a broker's tasks for tiered storage.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use tidelog_core::Core;
use tidelog_core::cluster::Cluster;
use tidelog_core::cluster::hosted::Replica;
use tidelog_core::features::Internals;
use tidelog_core::tasks::Tasks;
use tidelog_types::sync::MutexExt;
use tidelog_types::{RaftGroupId, Tree};

use crate::store::{Context, is_tiered};
use crate::worker::Worker;
use crate::{TieringRuntime, custody, deleted, health, points, restore, snapshots, verification};

const INTERVAL: Duration = Duration::from_secs(1);

/// Runs until the broker stops.
pub(crate) async fn supervise(core: Arc<Core>, cluster: Arc<Cluster>) {
    let Some(cx) = Context::of(&core, &cluster) else {
        return deleted::forget_without_store(&core, &cluster).await;
    };
    // A broker that replays old metadata must not act on it.
    while !cluster.has_caught_up() {
        cluster.node.ticker().tick(INTERVAL).await;
    }
    let tasks = [
        keep_workers(&cx).boxed(),
        custody::keep(&cx).boxed(),
        points::back_up(&cx).boxed(),
        verification::repeat(&cx).boxed(),
        snapshots::back_up_metadata(&cx).boxed(),
        snapshots::back_up_offsets(&cx).boxed(),
        deleted::purge(&cx).boxed(),
        restore::finish(&cx).boxed(),
    ];
    futures_util::future::join_all(tasks).await;
}

async fn keep_workers(cx: &Context) {
    let tasks = Tasks::<RaftGroupId, Arc<Replica>>::default();
    loop {
        let machine = cx.cluster.machine();
        let tiered =
            cx.cluster.hosted.all().into_iter().filter(|replica| is_tiered(&machine, replica));
        let wanted = BTreeMap::from_items(tiered.map(|replica| (replica.group, replica)));
        tasks.abort_unless(|group, replica| {
            wanted.get(group).is_some_and(|wanted| Arc::ptr_eq(wanted, replica))
        });
        cx.core
            .runtime::<TieringRuntime>()
            .workers
            .locked()
            .retain(|group, _| tasks.contains(group));
        for (group, replica) in wanted {
            tasks.get_or_spawn(&group, || {
                let partition = replica.partition().expect("a tiered replica is open").clone();
                (replica, Worker::start(cx.clone(), partition))
            });
        }
        drop(machine);
        health::track_outage(&cx.core, &cx.cluster);
        cx.cluster.node.ticker().tick(INTERVAL).await;
    }
}
