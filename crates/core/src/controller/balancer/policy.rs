//! Combines the cluster's settings with this broker's own keys.

use std::collections::BTreeSet;
use std::time::Duration;

use tidelog_metadata::plan::Goals;
use tidelog_metadata::{BalancerMode, Broker, ClusterSetting, Machine};
use tidelog_types::BrokerId;

use crate::cluster::lasting::{DownBrokers, Lasting};
use crate::config::Config;

/// The settings that are in effect on this broker.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Policy {
    pub(crate) mode: BalancerMode,
    /// Zero if replicas are never rebuilt.
    pub(crate) rebuild_after: Duration,
    pub(super) move_rate_max: u64,
    pub(super) stable_for: Duration,
    /// Zero if partitions that depend on one rack stay there.
    respread_after: Duration,
}

impl Policy {
    pub(crate) fn new(machine: &Machine, config: &Config) -> Self {
        let value = |setting| Self::lookup(machine, config, setting).0;
        let mode = machine.balancer_mode();
        let unless_paused = |span| if mode == BalancerMode::Paused { Duration::ZERO } else { span };
        Self {
            mode,
            rebuild_after: unless_paused(Duration::from_millis(value(
                ClusterSetting::RebuildAfter,
            ))),
            move_rate_max: value(ClusterSetting::MoveRateMax),
            stable_for: Duration::from_millis(value(ClusterSetting::StableFor)),
            respread_after: unless_paused(config.replicas.respread_after.0),
        }
    }

    /// A setting's value and where it comes from: the cluster, this broker's key or the default.
    pub(crate) fn lookup(
        machine: &Machine,
        config: &Config,
        setting: ClusterSetting,
    ) -> (u64, &'static str) {
        let is_off = machine.balancer_mode() == BalancerMode::Off;
        let (own, default) = match (setting, machine.setting(setting)) {
            (ClusterSetting::MoveRateMax, default) => {
                (Some(config.replicas.move_rate_max.0).filter(|own| *own != default), default)
            }
            (ClusterSetting::RebuildAfter, default) => {
                let own = config.replicas.rebuild_after.0.as_millis() as u64;
                (Some(own).filter(|own| *own > 0), if is_off { 0 } else { default })
            }
            (_, default) => (None, default),
        };
        match (machine.explicit_setting(setting), own) {
            (Some(value), _) => (value, "cluster"),
            (None, Some(value)) => (value, "broker"),
            (None, None) => (default, "default"),
        }
    }

    /// The brokers whose replicas are due to be rebuilt.
    pub(crate) fn lost(&self, machine: &Machine, down: &DownBrokers) -> BTreeSet<BrokerId> {
        let mut lost = down.longer_than(self.rebuild_after);
        lost.retain(|id| self.rebuilds(machine, down, *id));
        lost
    }

    /// The running brokers or replicas whose fault has lasted long enough for a rebuild.
    pub(super) fn given_up<K: Copy + Ord>(&self, faults: &Lasting<K>) -> BTreeSet<K> {
        match self.rebuild_after.is_zero() {
            true => BTreeSet::new(),
            false => faults.longer_than(self.rebuild_after),
        }
    }

    /// Whether the replicas of a dead broker are rebuilt once its time is up. Those of a whole rack are
    /// not. Its brokers will probably return together, and a rebuild would fill the other racks.
    pub(crate) fn rebuilds(&self, machine: &Machine, down: &DownBrokers, id: BrokerId) -> bool {
        let rack = machine.broker(id).and_then(|broker| broker.rack.as_ref());
        let in_rack = || machine.brokers().filter(|it| rack.is_some() && it.rack.as_ref() == rack);
        let is_down = |broker: &Broker| down.faulty_for(broker.id).is_some();
        let is_rack_down = in_rack().count() > 1 && in_rack().all(is_down);
        !self.rebuild_after.is_zero() && (self.mode == BalancerMode::Off || !is_rack_down)
    }

    /// The goals once the brokers have been the same for `stable`. `is_complete` says that no dead broker
    /// is expected back.
    pub(super) fn goals(&self, stable: Duration, is_complete: bool) -> Goals {
        let is_on = self.mode == BalancerMode::On;
        Goals {
            relief: is_on,
            racks: !self.respread_after.is_zero() && stable >= self.respread_after,
            evenness: is_on && is_complete && stable >= self.stable_for,
        }
    }

    /// The longest pause between reviews.
    pub(super) fn review_every(&self) -> Duration {
        match self.respread_after {
            Duration::ZERO => self.stable_for,
            respread_after => respread_after.min(self.stable_for),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn failed_storage_is_given_up_only_if_rebuilds_are_on() {
        let mut faults = Lasting::new();
        faults.update([BrokerId(2)]);
        tokio::time::advance(Duration::from_secs(60)).await;
        let given_up = |seconds| {
            let policy = Policy::new(&Machine::default(), &Config::default());
            Policy { rebuild_after: Duration::from_secs(seconds), ..policy }.given_up(&faults).len()
        };
        assert_eq!([0, 60, 61].map(given_up), [0, 1, 0]);
    }
}
