//! Raises a cluster with the data of an older release to [`SERVES_FROM`], before it serves.
//!
//! Brokers have one behavior, which needs that feature level. Below it a broker is *held*: it runs
//! only the metadata Raft group, registers, and refuses clients. Once every broker has registered a
//! version that is held too, the controller proposes `FinalizeUpgrade`. That one command runs all
//! migrations of the metadata, so a crash leaves the cluster either raised or as it was.
//!
//! # Invariants
//!
//! - A broker opens no partition and starts no feature's task below [`SERVES_FROM`]. The level never
//!   goes down, so no other code checks for a lower one.
//! - Before the raise, a held broker writes nothing that the older release cannot read.
//! - The raise is permanent, so it waits for every broker unless an operator names the lost ones.

use std::future::pending;
use std::time::Duration;

use tidelog_metadata::{Broker, Command, Machine};
use tidelog_types::{BrokerId, FeatureLevel};
use tokio::time::{Instant, timeout};
use tracing::{info, warn};

use crate::Core;
use crate::cluster::Cluster;

pub(crate) const SERVES_FROM: FeatureLevel = FeatureLevel::SERVES_FROM;

/// How often a held broker checks whether it has become the controller.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// The timeout of one attempt to raise the level.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);

/// Completes once the local metadata has a cluster at [`SERVES_FROM`] or above. If this broker is the
/// controller of an older cluster, it raises the level as soon as that is safe.
pub(crate) async fn complete(core: &Core, cluster: &Cluster) {
    let mut changes = cluster.machine_changes();
    let mut logged = None;
    while changes.borrow_and_update().feature_level() < SERVES_FROM {
        let reason = reason(core, cluster);
        if let Some(reason) = reason.as_ref().filter(|_| reason != logged) {
            warn!(waiting_for = reason, "the cluster's data is from an older release");
        }
        logged = reason;
        if cluster.controller() == Some(cluster.me) {
            raise(core, cluster).await;
        }
        if let Ok(Err(_)) = timeout(CHECK_INTERVAL, changes.changed()).await {
            // The metadata replica has stopped.
            pending::<()>().await;
        }
    }
}

async fn raise(core: &Core, cluster: &Cluster) {
    let deadline = Instant::now() + ATTEMPT_TIMEOUT;
    // Old metadata could lack a broker, or a topic that needs consent.
    if !cluster.is_held() || cluster.catch_up(deadline).await.is_err() {
        return;
    }
    let machine = cluster.machine();
    if !cluster.is_held() || !awaited(&machine).is_empty() || needs_consent(core, &machine) {
        return;
    }
    let previous = machine.feature_level();
    match cluster.propose(&Command::FinalizeUpgrade { level: SERVES_FROM }, deadline).await {
        Ok(_) => info!(%previous, level = %SERVES_FROM, "raised the feature level of the cluster"),
        Err(err) => warn!(%err, "failed to raise the feature level, retrying"),
    }
}

/// The brokers whose registered version would serve below [`SERVES_FROM`], and so may still be running.
pub(crate) fn awaited(machine: &Machine) -> Vec<BrokerId> {
    let is_older = |broker: &&Broker| broker.levels().is_older_release();
    machine.brokers().filter(is_older).map(|broker| broker.id).collect()
}

/// Whether the raise would start uploads, and then delete local records.
fn needs_consent(core: &Core, machine: &Machine) -> bool {
    core.config.remote.url.is_some() && machine.tiering_upgrade_warning(SERVES_FROM).is_some()
}

/// What a held broker is waiting for, with the remedy. It names no topic, because anyone may read it.
pub(crate) fn reason(core: &Core, cluster: &Cluster) -> Option<String> {
    if !cluster.is_held() {
        return None;
    }
    let machine = cluster.machine();
    let awaited = awaited(&machine);
    let obstacle = if cluster.controller().is_none() {
        format!(
            "the metadata has no quorum; start a majority of the brokers with this version, or if \
             they are lost, run `tidelog partition unsafe-recover --all --from {} --dry-run`",
            cluster.me.broker
        )
    } else if !cluster.has_caught_up() {
        "this broker has not caught up with the metadata yet".to_owned()
    } else if !awaited.is_empty() {
        format!(
            "{}; for a broker that will not return, run `tidelog cluster finalize-upgrade --without ID`",
            describe(&awaited)
        )
    } else if needs_consent(core, &machine) {
        "stored values of remote.storage.enable would start to apply; review and confirm them with \
         `tidelog cluster finalize-upgrade`, or restart the brokers without remote.url"
            .to_owned()
    } else {
        "the controller has not raised it yet".to_owned()
    };
    let level = machine.feature_level();
    Some(format!("the feature level to be raised from {level} to {SERVES_FROM}: {obstacle}"))
}

/// Says that the raise needs these brokers.
pub(crate) fn describe(awaited: &[BrokerId]) -> String {
    let ids = Vec::from_iter(awaited.iter().map(BrokerId::to_string)).join(", ");
    let noun = if awaited.len() == 1 { "broker" } else { "brokers" };
    format!("{noun} {ids} must be started with this version")
}
