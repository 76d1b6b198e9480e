//! Formats the status line for a dead broker: how long it has been down, and when and where its
//! replicas are rebuilt.

use std::time::Duration;

use jiff::SignedDuration;
use serde::Serialize;
use tidelog_client::admin::BrokerOutage;
use tidelog_terminal::{Zone, plural};
use tidelog_types::{BrokerId, Timestamp};

/// A dead broker and the status of its replicas.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub(super) struct Outage {
    pub(super) broker: u32,
    /// A lower bound on how long the broker has been down, or `null` if unknown.
    pub(super) gone_ms: Option<u64>,
    /// The time until the broker's replicas are rebuilt on other brokers, or 0 if that is due now.
    /// `null` if no rebuild is scheduled or the time is unknown.
    pub(super) rebuild_in_ms: Option<u64>,
    pub(super) draining: bool,
    pub(super) replicas: u32,
    pub(super) moving: u32,
    pub(super) rebuilt_on: Vec<RebuildTarget>,
    pub(super) without_place: u32,
    pub(super) without_quorum: u32,
}

/// The number of replicas that would be rebuilt on one broker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(super) struct RebuildTarget {
    pub(super) broker: u32,
    pub(super) replicas: u32,
}

impl From<BrokerOutage> for Outage {
    fn from(info: BrokerOutage) -> Self {
        let ms = |span: Duration| span.as_millis() as u64;
        let share = |(id, replicas): (BrokerId, u32)| RebuildTarget { broker: id.0, replicas };
        Self {
            broker: info.broker.0,
            gone_ms: info.gone.map(ms),
            rebuild_in_ms: info.rebuild_in.map(ms),
            draining: info.draining,
            replicas: info.replicas,
            moving: info.moving,
            rebuilt_on: info.rebuilt_on.into_iter().map(share).collect(),
            without_place: info.without_place,
            without_quorum: info.without_quorum,
        }
    }
}

impl Outage {
    /// Returns a copy without the downtime and the countdown to the rebuild. Comparing such copies
    /// shows whether the status has changed, apart from the passing of time.
    pub(super) fn without_timers(&self) -> Self {
        let due = self.rebuild_in_ms.map(|left| u64::from(left > 0));
        Self { gone_ms: None, rebuild_in_ms: due, ..self.clone() }
    }

    /// Formats the status line. `rebuild_after_ms` is 0 if automatic rebuilds are off.
    pub(super) fn line(&self, rebuild_after_ms: Option<u64>, now: Timestamp, zone: Zone) -> String {
        let Some(gone) = self.gone_ms else {
            let id = self.broker;
            return format!("broker {id} is down (duration unknown)");
        };
        let mut line =
            format!("broker {} has been down for at least {}", self.broker, seconds(gone));
        let rebuildable: u32 = self.rebuilt_on.iter().map(|share| share.replicas).sum();
        if rebuildable > 0 {
            line += &format!("; {}", self.rebuilt(rebuildable, rebuild_after_ms, now, zone));
        }
        if self.moving > 0 {
            line += &format!("; {} being rebuilt", are(self.moving));
        }
        if self.without_place > 0 {
            line += &format!(
                "; {} cannot be rebuilt without an additional broker or more disk space",
                plural(self.without_place, "replica")
            );
        }
        if self.without_quorum > 0 {
            line += &format!(
                "; {} cannot be rebuilt: the partition has no leader",
                plural(self.without_quorum, "replica")
            );
        }
        if self.replicas + self.moving == 0 {
            line += "; it has no replicas and can be removed: tidelog cluster remove ";
            line += &self.broker.to_string();
        }
        line
    }

    fn rebuilt(
        &self,
        rebuildable: u32,
        after_ms: Option<u64>,
        now: Timestamp,
        zone: Zone,
    ) -> String {
        let onto: Vec<_> = self.rebuilt_on.iter().map(|share| share.broker.to_string()).collect();
        let onto = match onto.as_slice() {
            [one] => format!("broker {one}"),
            [most @ .., last] => format!("brokers {} and {last}", most.join(", ")),
            [] => String::new(),
        };
        let what = plural(rebuildable, "replica");
        match self.rebuild_in_ms {
            Some(0) => format!("{what} {} due to be rebuilt on {onto} now", be(rebuildable)),
            Some(left) => {
                let at = Timestamp(now.0.saturating_add(left as i64));
                format!("{what} will be rebuilt on {onto} at {}", zone.show(at))
            }
            None if after_ms == Some(0) => format!(
                "{what} would be rebuilt on {onto}, but automatic rebuilds are off: set \
                 `replicas.rebuild_after` and resume a paused balancer, or run tidelog cluster drain {}",
                self.broker
            ),
            None if after_ms.is_some() => format!(
                "{what} would be rebuilt on {onto}, but a whole rack is rebuilt only on request: \
                 tidelog cluster drain {}",
                self.broker
            ),
            None => format!("{what} would be rebuilt on {onto}"),
        }
    }
}

fn be(count: u32) -> &'static str {
    if count == 1 { "is" } else { "are" }
}

fn are(count: u32) -> String {
    format!("{} {}", plural(count, "replica"), be(count))
}

fn seconds(ms: u64) -> String {
    format!("{:#}", SignedDuration::from_secs((ms / 1_000) as i64))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(outage: &Outage, after_ms: Option<u64>, expected: &str) {
        let now = Timestamp(1_700_000_000_000);
        assert_eq!(outage.line(after_ms, now, Zone::Utc), expected);
    }

    #[test]
    fn the_line_shows_the_rebuild_plan_or_why_there_is_none() {
        let on = |broker, replicas| RebuildTarget { broker, replicas };
        let outage = Outage {
            broker: 2,
            gone_ms: Some(130_999),
            rebuild_in_ms: Some(1_669_000),
            replicas: 3,
            rebuilt_on: vec![on(4, 2), on(5, 1)],
            ..Outage::default()
        };
        check(
            &outage,
            Some(1_800_000),
            "broker 2 has been down for at least 2m 10s; 3 replicas will be rebuilt on brokers 4 \
             and 5 at 2023-11-14T22:41:09.000Z",
        );
        check(
            &Outage { rebuild_in_ms: None, ..outage.clone() },
            Some(0),
            "broker 2 has been down for at least 2m 10s; 3 replicas would be rebuilt on brokers 4 \
             and 5, but automatic rebuilds are off: set `replicas.rebuild_after` and resume a paused \
             balancer, or run tidelog \
             cluster drain 2",
        );
        check(
            &Outage {
                rebuild_in_ms: Some(0),
                rebuilt_on: vec![on(5, 1)],
                moving: 2,
                without_place: 1,
                without_quorum: 2,
                ..outage.clone()
            },
            Some(1_000),
            "broker 2 has been down for at least 2m 10s; 1 replica is due to be rebuilt on broker \
             5 now; 2 replicas are being rebuilt; 1 replica cannot be rebuilt without an \
             additional broker or more disk space; 2 replicas cannot be rebuilt: the \
             partition has no leader",
        );
        let empty = Outage { broker: 7, gone_ms: Some(900), ..Outage::default() };
        check(
            &empty,
            Some(0),
            "broker 7 has been down for at least 0s; it has no replicas and can be removed: \
             tidelog cluster remove 7",
        );
        check(
            &Outage { broker: 7, ..Outage::default() },
            None,
            "broker 7 is down (duration unknown)",
        );
    }

    #[test]
    fn elapsed_time_is_not_a_change() {
        let of = |gone_ms, left| Outage {
            gone_ms: Some(gone_ms),
            rebuild_in_ms: Some(left),
            ..Outage::default()
        };
        assert_eq!(of(1, 10).without_timers(), of(2, 9).without_timers());
        assert_ne!(of(1, 10).without_timers(), of(11, 0).without_timers());
    }
}
