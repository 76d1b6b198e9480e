//! P10: a replica whose durable data is corrupted reports it and is quarantined.

use std::collections::BTreeMap;

/// Maps each corrupted replica (broker and Raft group) to the trace length when it was corrupted.
pub(crate) type Rotten = BTreeMap<(u32, String), usize>;

/// The message that a broker logs when it quarantines a replica.
const OUT: &str = "quarantined a replica that failed to open";

/// What the disk traces when a write replaces a flipped bit in place, as a replay of the journal does.
pub(crate) const OVERWRITTEN: &str = "overwrote a flipped bit in";

/// Checks that each corrupted replica logged its quarantine, unless the journal has restored it.
pub(crate) fn check(rotten: &Rotten, trace: &str) -> Result<(), String> {
    let found = |(broker, group): &(u32, String), since: usize| {
        let host = format!("name=\"broker-{broker}\"");
        let mut outs =
            trace[since..].lines().filter(|line| line.contains(OUT) || line.contains(OVERWRITTEN));
        outs.any(|line| line.contains(&host) && names(line, group))
    };
    match rotten.iter().find(|(replica, since)| !found(replica, **since)) {
        None => Ok(()),
        Some(((broker, group), _)) => {
            Err(format!("broker {broker} goes on with a damaged log of {group}"))
        }
    }
}

/// Whether `line` names this Raft group or a file in its directory. `abc-10` must not match
/// `abc-1`.
fn names(line: &str, group: &str) -> bool {
    let mut behind = line.split(group).skip(1);
    behind.any(|rest| !rest.starts_with(|next: char| next.is_ascii_digit()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn damage_that_nobody_tells_of_is_found() {
        let rotten = |since| Rotten::from([((2, "abc-1".to_owned()), since)]);
        let line = |broker: u32, group: &str| {
            format!(
                "1 log ERROR node{{name=\"broker-{broker}\"}}: x: {OUT} topic=orders \
                 partition=1 err=\"/data/{group}/0.log is corrupt\"\n"
            )
        };
        assert_eq!(check(&rotten(0), &line(2, "abc-1")), Ok(()));
        assert!(check(&rotten(0), &line(1, "abc-1")).is_err());
        assert!(check(&rotten(0), &line(2, "abc-10")).is_err());
        assert!(check(&rotten(0), &line(2, "abd-1")).is_err());
        let before = line(2, "abc-1");
        assert!(check(&rotten(before.len()), &before).is_err(), "that was something else");
    }
}
