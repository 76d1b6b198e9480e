//! Recognizes the one outage that may outlast the healing of all faults.
//!
//! A wiped broker never returns, and a quarantined replica returns only once there is a leader. If
//! another replica has a torn tail, it waits for that one until a timeout, and its Raft group has no
//! leader meanwhile (see "Torn tails" in `docs/guarantees.md`). Such a run cannot show availability,
//! so it is void. All other invariants still apply.

use std::time::Duration;

/// The invariants that the wait can violate.
pub(crate) const AVAILABILITY: [&str; 8] = [
    "healed_partitions_take_writes",
    "healed_metadata_take_writes",
    "healed_groups_answer",
    "healed_transactions_commit",
    "keys_recover",
    "queues_drain",
    "readers_recover",
    "transactions_end",
];

/// Part of the warning that a replica logs when its wait times out.
const TIMED_OUT: &str = "voting again without verifying a torn tail";

/// The documented timeout of 36 s, plus time for the brokers to restart after healing.
const WAIT_MAX: Duration = Duration::from_secs(40);

/// Part of the warning that a quarantined replica repeats while its Raft group has no leader.
const NO_LEADER: &str = "cannot repair from another replica: no leader has been elected yet";

/// Whether a replica's wait timed out after `heal`, and no later than documented.
pub(crate) fn outlasted(heal: Duration, trace: &str) -> bool {
    last_time(trace, TIMED_OUT).is_some_and(|last| (heal..heal + WAIT_MAX).contains(&last))
}

/// Whether a quarantined replica still waited for a leader after `heal`.
pub(crate) fn blocked_a_repair(heal: Duration, trace: &str) -> bool {
    last_time(trace, NO_LEADER).is_some_and(|last| last > heal)
}

fn last_time(trace: &str, text: &str) -> Option<Duration> {
    let time = |line: &str| line.split_whitespace().next()?.parse().ok().map(Duration::from_micros);
    trace.lines().filter(|line| line.contains(text)).filter_map(time).max()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_wait_that_ends_in_time_after_healing_counts() {
        let outlasted = |trace: &str| outlasted(Duration::from_secs(40), trace);
        let ends_at = |seconds: u32| format!("  {seconds}000000 log WARN {TIMED_OUT}\n");
        assert!(outlasted(&ends_at(75)));
        assert!(!outlasted(&ends_at(39)));
        assert!(!outlasted(&(ends_at(75) + &ends_at(81))));
        assert!(!outlasted("  75000000 log INFO became leader\n"));
    }
}
