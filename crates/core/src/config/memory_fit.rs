//! Lowers the default memory budgets of a broker whose container has a small memory limit.

use std::collections::BTreeSet;

use super::{ByteSize, Config};
use crate::limits::{BATCH_BYTES_MAX, MESSAGE_BYTES_MAX, client_bytes, total_memory_bytes_max};

const MIB: u64 = 1 << 20;

/// How a configuration relates to a memory limit that is below its original bound.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemoryFit {
    /// The memory limit.
    pub limit: ByteSize,
    /// The broker's maximum memory use after the change, without its replicas.
    pub bound: ByteSize,
    /// The keys whose defaults were lowered, with their new values.
    pub lowered: Vec<(&'static str, ByteSize)>,
}

/// A config key that counts toward [`total_memory_bytes_max`].
struct Budget {
    key: &'static str,
    /// The lowest value with which the broker still serves every request.
    bytes_min: fn(&Config) -> u64,
    value: fn(&mut Config) -> &mut ByteSize,
}

const BUDGETS: [Budget; 7] = [
    Budget {
        key: "limits.client_bytes",
        bytes_min: |_| 32 * MIB,
        value: |settings| {
            let default = ByteSize(client_bytes(settings));
            settings.limits.client_bytes.get_or_insert(default)
        },
    },
    Budget {
        key: "limits.in_flight_bytes",
        bytes_min: |settings| {
            settings.limits.in_flight_bytes_per_partition.0.max(BATCH_BYTES_MAX as u64)
        },
        value: |settings| &mut settings.limits.in_flight_bytes,
    },
    Budget {
        key: "limits.fetch_bytes",
        bytes_min: |_| 4 * MIB,
        value: |settings| &mut settings.limits.fetch_bytes,
    },
    Budget {
        key: "limits.receive_bytes",
        bytes_min: |_| MESSAGE_BYTES_MAX as u64,
        value: |settings| &mut settings.limits.receive_bytes,
    },
    Budget {
        key: "storage.tail_cache",
        bytes_min: |_| 4 * MIB,
        value: |settings| &mut settings.storage.tail_cache,
    },
    Budget {
        key: "storage.compact_keys",
        bytes_min: |_| 8 * MIB,
        value: |settings| &mut settings.storage.compact_keys,
    },
    Budget {
        key: "remote.cache",
        bytes_min: |_| 16 * MIB,
        value: |settings| &mut settings.remote.cache,
    },
];

/// Lowers the budgets that are not in `given`, all by the same share, until the bound is within `limit`.
/// Returns `None` if it already was.
///
/// The budgets keep about half of the limit. The rest of the bound cannot be configured, and consists
/// of worst cases that rarely coincide, so lower budgets would only reject more clients.
pub(super) fn fit(
    settings: &mut Config,
    given: &BTreeSet<String>,
    limit: u64,
) -> Option<MemoryFit> {
    if total_memory_bytes_max(settings) <= limit {
        return None;
    }
    let budgets = Vec::from_iter(BUDGETS.iter().filter(|budget| !given.contains(budget.key)));
    let mut without = settings.clone();
    budgets.iter().for_each(|budget| *(budget.value)(&mut without) = ByteSize(0));
    let target = limit.max(total_memory_bytes_max(&without) + limit / 2);

    let fits = |percent: &u64| {
        let mut scaled = settings.clone();
        scale(&mut scaled, &budgets, *percent);
        total_memory_bytes_max(&scaled) <= target
    };
    let percent = (1..=100).rev().find(fits).unwrap_or(0);
    let lowered = scale(settings, &budgets, percent);
    let bound = ByteSize(total_memory_bytes_max(settings));
    Some(MemoryFit { limit: ByteSize(limit), bound, lowered })
}

/// Returns the budgets that have changed.
fn scale(
    settings: &mut Config,
    budgets: &[&Budget],
    percent: u64,
) -> Vec<(&'static str, ByteSize)> {
    let mut lowered = Vec::new();
    for budget in budgets.iter().filter(|_| percent < 100) {
        let bytes_min = (budget.bytes_min)(settings);
        let bound = total_memory_bytes_max(settings);
        let value = (budget.value)(settings);
        let scaled = ByteSize((value.0 * percent / 100 / MIB * MIB).max(bytes_min));
        *value = scaled;
        // The budget of a feature that is off makes no difference.
        if total_memory_bytes_max(settings) < bound {
            lowered.push((budget.key, scaled));
        }
    }
    lowered
}

#[cfg(test)]
mod tests {
    use super::*;

    fn load(limit_mib: u64, variables: &[(&str, &str)]) -> (Config, Option<MemoryFit>) {
        let required = [
            ("TIDELOG_BROKER_ID", "1"),
            ("TIDELOG_DATA_DIR", "data"),
            ("TIDELOG_INITIAL_BROKERS", "1@127.0.0.1:7171"),
        ];
        let variables = required.iter().chain(variables);
        let variables = variables.map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        Config::load_within(None, variables, Some(limit_mib * MIB)).unwrap()
    }

    #[test]
    fn a_limit_above_the_bound_changes_nothing() {
        let (settings, fit) = load(3_584, &[]);
        assert_eq!((settings.limits.client_bytes, fit), (None, None));
        assert_eq!(settings.limits, Config::default().limits);
    }

    #[test]
    fn every_limit_gives_a_valid_configuration_that_uses_most_of_it() {
        for limit_mib in (16..3_584).step_by(16) {
            let (settings, fit) = load(limit_mib, &[]);
            let fit = fit.unwrap();
            assert_eq!(settings.check(), Ok(()), "{fit:?}");
            assert_eq!(fit.bound.0, total_memory_bytes_max(&settings));
            assert!(fit.bound <= fit.limit || limit_mib < 1_280, "{fit:?}");
            assert!(fit.bound.0 + 40 * MIB > fit.limit.0, "{fit:?}");
            assert!(fit.lowered.iter().all(|(key, _)| *key != "remote.cache"), "{fit:?}");
        }
    }

    #[test]
    fn a_configured_budget_keeps_its_value_even_if_that_is_the_default() {
        let given = [
            ("TIDELOG_STORAGE_TAIL_CACHE", "320MiB"),
            ("TIDELOG_LIMITS_IN_FLIGHT_BYTES_PER_PARTITION", "48MiB"),
        ];
        let (settings, _) = load(256, &given);
        assert_eq!(settings.storage.tail_cache, ByteSize::mib(320));
        assert_eq!(settings.limits.in_flight_bytes, ByteSize::mib(48));
        assert_eq!(settings.limits.fetch_bytes, ByteSize::mib(4));
    }

    #[test]
    fn a_configured_budget_above_the_limit_does_not_starve_the_others() {
        let fit = load(2_048, &[("TIDELOG_LIMITS_CLIENT_BYTES", "4GiB")]).1.unwrap();
        assert!(fit.bound > fit.limit && fit.lowered.is_empty(), "{fit:?}");
    }
}
