//! The periodic work of a coordinator's leader: aborts the transactions that exceed their timeout,
//! and finishes the decided ones that no request is waiting for, as after a failover.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tidelog_state::transaction::{Phase, Table};
use tidelog_types::transaction::TransactionNumber;
use tidelog_types::{TransactionalId, canary};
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

/// How long a leader must have seen a transaction before the wall clock may expire it. A leader
/// whose clock is ahead of its predecessor's would otherwise abort transactions that have just begun.
const SKEW_GRACE: Duration = Duration::from_secs(30);

/// When this broker first saw each open transaction as its coordinator, by the monotonic clock.
type FirstSeen = BTreeMap<TransactionalId, (TransactionNumber, Instant)>;

/// Maintains the transactions of all coordinators that this broker leads, until the broker stops.
pub(crate) async fn maintain(core: Arc<Core>, cluster: Arc<Cluster>) {
    let mut metadata = cluster.machine_changes();
    let enabled = metadata.wait_for(|machine| coordinators(machine) > 0);
    // An error means that the metadata replica has stopped.
    if enabled.await.is_err() {
        return;
    }
    let mut open = FirstSeen::new();
    loop {
        cluster.node.ticker().tick(CHECK_INTERVAL).await;
        let earlier = std::mem::take(&mut open);
        let led = cluster.led_coordinators();
        let expired = led.iter().flat_map(|led| check(&core, led, &earlier, &mut open)).collect();
        abort(&core, expired).await;
    }
}

/// Resumes the coordinator's decided transactions, and returns the expired ones.
fn check(
    core: &Arc<Core>,
    led: &LocalCoordinator,
    earlier: &FirstSeen,
    open: &mut FirstSeen,
) -> Vec<(LocalTransaction, TransactionNumber)> {
    let now = led.cluster.node.now();
    let (mut decided, mut expired) = (Vec::new(), Vec::new());
    led.coordinator.transactions(|table: &Table| {
        for (id, transaction) in table.unfinished() {
            let local =
                || LocalTransaction { core: Arc::clone(core), led: led.clone(), id: id.clone() };
            let number = transaction.number();
            if matches!(transaction.phase(), Phase::Prepare(_)) {
                decided.extend((!canary!(DecisionNotResumed)).then(|| (local(), number)));
                continue;
            }
            let seen = earlier.get(id).filter(|(of, _)| *of == number).map(|(_, seen)| *seen);
            let seen = seen.unwrap_or_else(Instant::now);
            open.insert(id.clone(), (number, seen));
            if is_overdue(transaction.timeout(), seen.elapsed(), transaction.is_expired(now))
                && expired.len() < ABORTS_MAX
            {
                expired.push((local(), number));
            }
        }
    });
    for (transaction, number) in &decided {
        core.completions.start(transaction, *number);
    }
    expired
}

/// Whether a transaction that this leader has seen for `seen_for` must be aborted. The wall clock
/// counts too, because frequent failovers would otherwise keep a transaction open forever.
fn is_overdue(timeout: Duration, seen_for: Duration, is_expired_by_clock: bool) -> bool {
    (seen_for > timeout && !canary!(TransactionNeverExpires))
        || (is_expired_by_clock && seen_for > SKEW_GRACE)
}

async fn abort(core: &Core, expired: Vec<(LocalTransaction, TransactionNumber)>) {
    let aborts = expired.iter().map(|(transaction, number)| async move {
        let transactional_id = transaction.id.as_str();
        match transaction.abort(*number).await {
            Ok(()) => {
                info!(transactional_id, "transaction timed out");
                core.counters.transactions_expired.add(1);
                core.completions.start(transaction, *number);
            }
            Err(err) => debug!(transactional_id, %err, "cannot abort an expired transaction yet"),
        }
    });
    join_all(aborts).await;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wrong_clock_neither_aborts_a_new_transaction_nor_keeps_an_old_one() {
        let is_overdue = |seen_for, is_expired_by_clock| {
            is_overdue(Duration::from_secs(60), Duration::from_secs(seen_for), is_expired_by_clock)
        };
        assert_eq!([is_overdue(1, true), is_overdue(31, true)], [false, true]);
        assert_eq!([is_overdue(31, false), is_overdue(61, false)], [false, true]);
    }
}
