//! Describes the balancer's moves and unmet goals to operators.

use std::collections::BTreeMap;
use std::time::Duration;

use bytesize::ByteSize;
use tidelog_metadata::plan::{Obstacle, Shortfall};
use tidelog_metadata::{BalancerMode, ClusterSetting, Machine, MoveReason};
use tidelog_proto::v1::ReplicaCopy;
use tidelog_types::{BrokerId, RaftGroupId, plural};

use super::progress::{Hindrance, Progress};
use crate::cluster::balancer_report::Report;
use crate::limits::ADMIN_PARTITIONS_MAX;
use crate::request::topic_name;

/// A move counts as stuck once it has been held up for this long.
const STUCK_AFTER: Duration = Duration::from_secs(5);

/// The most warnings of one kind.
pub(super) const WARNINGS_MAX: usize = 10;

impl Report {
    /// `loss` is the broker whose replicas the others have the least room for, and the missing bytes.
    pub(super) fn new(
        machine: &Machine,
        progress: &Progress,
        shortfalls: &[Shortfall],
        loss: Option<(BrokerId, u64)>,
        bytes: BTreeMap<RaftGroupId, u64>,
    ) -> Self {
        let (mut copies, mut stuck) = (Vec::new(), Vec::new());
        for ((group, id), transfer) in progress.transfers() {
            let obstacle =
                transfer.hindrance.map(|(hindrance, _)| describe(hindrance)).unwrap_or_default();
            if transfer.hindrance.is_some_and(|(_, since)| since.elapsed() >= STUCK_AFTER) {
                let name = machine.partition_name(group);
                stuck.push(format!("the move of {name} to broker {id} is stuck: {obstacle}"));
            }
            copies.push(ReplicaCopy {
                topic: topic_name(machine, group),
                partition: group.partition.0,
                broker_id: id.0,
                reason: machine.move_reason(group).map_or("", name_of).to_owned(),
                log_bytes: transfer.bytes,
                copied_bytes: transfer.copied,
                bytes_per_second: transfer.bytes_per_second,
                obstacle,
            });
        }
        copies.truncate(ADMIN_PARTITIONS_MAX);
        let unmet = Vec::from_iter(shortfalls.iter().map(|it| describe_shortfall(machine, it)));
        let (stuck_moves, unmet_goals) = (stuck.len(), unmet.len());
        let loss = loss.map(|(id, bytes)| {
            let missing = ByteSize(bytes);
            format!("the loss of broker {id} would need {missing} more on the other brokers' disks")
        });
        let lines =
            [stuck, unmet].into_iter().flat_map(|lines| lines.into_iter().take(WARNINGS_MAX));
        Self { copies, warnings: lines.chain(loss).collect(), stuck_moves, unmet_goals, bytes }
    }
}

fn describe(hindrance: Hindrance) -> String {
    let text = match hindrance {
        Hindrance::Storage(fault) => return fault.to_string(),
        Hindrance::Stalled => {
            "the broker receives nothing; check its log and its link to the leader"
        }
        Hindrance::OutOfService => "the new replica is out of service; check the broker's log",
        Hindrance::Down => "the broker is down",
        Hindrance::NoSpace => "the broker lacks disk space",
        Hindrance::NoQuorum => "the partition has no quorum",
        Hindrance::NotGaining => "the copy is not catching up; check replicas.move_rate_max",
    };
    text.to_owned()
}

pub(super) const fn name_of(reason: MoveReason) -> &'static str {
    match reason {
        MoveReason::Revert => "revert",
        MoveReason::Rebuild => "rebuild",
        MoveReason::Drain => "drain",
        MoveReason::Factor => "replication factor",
        MoveReason::Relief => "full disk",
        MoveReason::Racks => "racks",
        MoveReason::Evenness => "evenness",
        MoveReason::Manual => "manual",
    }
}

/// One line that names an unmet goal and its cause.
pub(crate) fn describe_shortfall(machine: &Machine, shortfall: &Shortfall) -> String {
    let Shortfall { reason, broker: id, obstacle, replicas, bytes } = *shortfall;
    let rack = machine.broker(id).and_then(|broker| broker.rack.as_ref());
    let broker =
        rack.map_or(format!("broker {id}"), |rack| format!("broker {id} in rack {rack:?}"));
    let (replicas, bytes) = (plural(replicas, "replica"), ByteSize(bytes));
    let cause = match obstacle {
        Obstacle::Room => {
            format!("no other broker has room for {bytes}; add a broker or free some space")
        }
        Obstacle::Brokers => {
            "every other live broker already hosts the partition; add a broker".to_owned()
        }
        Obstacle::Storage => {
            "the storage of the other brokers has failed; repair it or add a broker".to_owned()
        }
        Obstacle::Quorum => "the partition has no quorum".to_owned(),
    };
    match reason {
        MoveReason::Relief => format!("the disk of {broker} is too full: {cause}"),
        MoveReason::Racks => format!("{replicas} of {broker} cannot move to another rack: {cause}"),
        MoveReason::Evenness => format!("{broker} has no room for its share of the replicas"),
        MoveReason::Rebuild => format!("{replicas} of {broker} cannot be rebuilt: {cause}"),
        _ => format!("{replicas} cannot leave {broker}: {cause}"),
    }
}

/// Says that the balancer is paused, or that an upgraded cluster has not turned it on. Up to three brokers
/// have little to balance.
pub(crate) fn mode_warning(machine: &Machine) -> Option<String> {
    let is_undecided =
        machine.explicit_setting(ClusterSetting::Mode).is_none() && machine.brokers().len() > 3;
    let line = match machine.balancer_mode() {
        BalancerMode::Paused => {
            "the balancer is paused, so it rebuilds no replicas: tidelog cluster rebalance --resume"
        }
        _ if is_undecided => "the balancer is off: tidelog cluster config --set balancer.mode=on",
        _ => return None,
    };
    Some(line.to_owned())
}
