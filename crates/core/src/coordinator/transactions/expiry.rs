//! The periodic work of a coordinator's leader: aborts the transactions that exceed their timeout,
//! and finishes the decided ones that no request is waiting for, as after a failover.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tidelog_state::transaction::{Phase, Table};
use tidelog_types::transaction::TransactionNumber;
use tidelog_types::{FeatureLevel, TransactionalId, canary};
use tokio::time::Instant;
use tracing::{debug, info};

use super::LocalTransaction;
use crate::Core;
use crate::cluster::Cluster;
use crate::coordinator::{LocalCoordinator, coordinators};

/// How often the unfinished transactions are checked.
const CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// The most transactions that one check aborts per coordinator.
const ABORTS_MAX: usize = 256;

/// When the leader first saw each open transaction that began in the future by its clock, for
/// example under a leader whose clock was wrong. Such a transaction expires by the monotonic clock.
type StartedAhead = BTreeMap<TransactionalId, (TransactionNumber, Instant)>;

/// Maintains the transactions of all coordinators that this broker leads, until the broker stops.
pub(crate) async fn maintain(core: Arc<Core>, cluster: Arc<Cluster>) {
    let mut metadata = cluster.machine_changes();
    let enabled = metadata.wait_for(|machine| {
        machine.feature_level() >= FeatureLevel::TRANSACTIONS && coordinators(machine) > 0
    });
    // An error means that the metadata replica has stopped.
    if enabled.await.is_err() {
        return;
    }
    let mut ahead = StartedAhead::new();
    loop {
        cluster.node.ticker().tick(CHECK_INTERVAL).await;
        let earlier = std::mem::take(&mut ahead);
        let led = cluster.led_coordinators();
        let expired = led.iter().flat_map(|led| check(&core, led, &earlier, &mut ahead)).collect();
        abort(&core, expired).await;
    }
}

/// Resumes the coordinator's decided transactions, and returns the expired ones.
fn check(
    core: &Arc<Core>,
    led: &LocalCoordinator,
    earlier: &StartedAhead,
    ahead: &mut StartedAhead,
) -> Vec<(LocalTransaction, TransactionNumber)> {
    let now = led.cluster.node.now();
    let (mut decided, mut expired) = (Vec::new(), Vec::new());
    led.coordinator.transactions(|table: &Table| {
        for (id, transaction) in table.unfinished() {
            let local =
                || LocalTransaction { core: Arc::clone(core), led: led.clone(), id: id.clone() };
            if matches!(transaction.phase(), Phase::Prepare(_)) {
                decided.extend((!canary!(DecisionNotResumed)).then(local));
                continue;
            }
            let number = transaction.number();
            let seen = earlier.get(id).filter(|(of, _)| *of == number).map(|(_, seen)| *seen);
            let seen = seen.or_else(|| (transaction.started() > Some(now)).then(Instant::now));
            ahead.extend(seen.map(|seen| (id.clone(), (number, seen))));
            let is_overdue = seen.is_some_and(|seen| seen.elapsed() > transaction.timeout());
            if (is_overdue || transaction.is_expired(now)) && expired.len() < ABORTS_MAX {
                expired.push((local(), number));
            }
        }
    });
    for transaction in &decided {
        core.completions.start(transaction);
    }
    expired
}

async fn abort(core: &Core, expired: Vec<(LocalTransaction, TransactionNumber)>) {
    let aborts = expired.iter().map(|(transaction, number)| async move {
        let transactional_id = transaction.id.as_str();
        match transaction.abort(*number).await {
            Ok(()) => {
                info!(transactional_id, "transaction timed out");
                core.counters.transactions_expired.add(1);
                core.completions.start(transaction);
            }
            Err(err) => debug!(transactional_id, %err, "cannot abort an expired transaction yet"),
        }
    });
    join_all(aborts).await;
}
