//! Compares the balancer's goals with what the cluster reports about its brokers.

use tidelog_client::admin::{BalancerStatus, BrokerDescription};

use super::estate::RESERVE;

/// The status lists no more unmet goals than this.
const WARNINGS_MAX: usize = 10;

/// Checks that no copy is running, and that each goal is met or named.
pub(super) fn check(brokers: &[BrokerDescription], status: &BalancerStatus) -> Result<(), String> {
    if let Some(copy) = status.copies.iter().find(|copy| copy.obstacle.is_none()) {
        return Err(format!("{copy:?} is still running"));
    }
    let has_spare = brokers.iter().any(|it| it.alive && !it.draining && it.is_voter == Some(false));
    for broker in brokers {
        if !broker.alive && broker.is_voter == Some(true) && has_spare {
            return Err(format!("lost broker {} keeps its vote: {brokers:?}", broker.id));
        }
        let must_shed = !broker.alive || broker.draining || is_too_full(broker);
        if must_shed && broker.replicas > 0 && !is_named(broker, &status.warnings) {
            return Err(format!("{broker:?} keeps its replicas, and the status is {status:?}"));
        }
    }
    Ok(())
}

fn is_too_full(broker: &BrokerDescription) -> bool {
    let disk = broker.disk_used_bytes.zip(broker.disk_free_bytes);
    disk.is_some_and(|(used, free)| used * 100 > (used + free) * 85 || free < RESERVE * 3 / 2)
}

fn is_named(broker: &BrokerDescription, warnings: &[String]) -> bool {
    let name = format!("broker {} in rack", broker.id);
    // A move that is stuck keeps the old replica.
    let explains = |line: &String| line.contains(&name) || line.contains("is stuck");
    warnings.len() >= WARNINGS_MAX || warnings.iter().any(explains)
}
