//! The one planner for all partition moves.
//!
//! Planning is a pure function of the metadata and of [`Facts`] that are not replicated. It changes
//! nothing: the caller proposes the moves. The goals are, in this order:
//!
//! | Goal | Module | May fill a disk to |
//! |---|---|---|
//! | Redirect or revert the moves that cannot finish | `evacuation` | as the original move |
//! | Replace the replicas of lost brokers, and then of draining ones | `evacuation` | 90 % |
//! | Relieve the disks above 85 %, down to 75 % | `relief` | 80 % |
//! | Spread each partition over racks | `spread` | 80 % |
//! | Widen the coordinators | `replication_factor` | any, because they are small |
//! | Even out each topic's replicas, all replicas, the bytes and the leaders | `spread`, `bytes`, `leaders` | 75 % |
//!
//! # Invariants
//!
//! - A move has room even if no other move frees any (`room`). So any subset of a plan is safe to start.
//! - A necessary move never waits for an optional one, and no copy for racks or evenness runs beside a
//!   rebuild.
//! - Only a necessary move spreads a partition over fewer racks.
//! - Each step of evening out improves one measure and worsens no earlier one, and it fills no disk
//!   far enough to be relieved. So the moves end while the facts are constant.
//! - Evening out never undoes a move of the last hour, or an operator's assignment, unless an operator
//!   asks for a rebalance.

mod bytes;
mod disk;
mod evacuation;
mod forecast;
mod layout;
mod leaders;
mod pace;
mod relief;
mod replication_factor;
mod room;
mod spread;

use std::collections::{BTreeMap, BTreeSet};

use tidelog_types::{BrokerId, DiskUsage, RaftGroupId, Timestamp, TopicId};

pub use self::evacuation::reverts;
pub use self::forecast::{RebuildForecast, forecast, worst_loss};
use self::layout::Layout;
pub use self::replication_factor::plan_replication_factor;
pub use self::room::check_room;
pub use crate::plan::disk::Mark;
use crate::{Machine, MoveReason, PlannedMove, REPLICATION_FACTOR_DEFAULT_MAX};

/// What the planner needs to know besides the metadata.
#[derive(Clone, Debug, Default)]
pub struct Facts {
    /// The running brokers.
    pub live: BTreeSet<BrokerId>,
    /// The live brokers with a hung disk, no free inodes or a failed metadata replica.
    pub failed: BTreeSet<BrokerId>,
    /// The live brokers that can take a replica if their disk has room.
    pub takers: BTreeSet<BrokerId>,
    /// The brokers whose replicas must be rebuilt.
    pub lost: BTreeSet<BrokerId>,
    /// The single replicas that must be rebuilt, because they stay out of service.
    pub broken: BTreeSet<(RaftGroupId, BrokerId)>,
    /// The brokers that will never return. Even partitions without a quorum leave them.
    pub written_off: BTreeSet<BrokerId>,
    /// The brokers' disks. A missing one limits nothing.
    pub disks: BTreeMap<BrokerId, DiskUsage>,
    /// The part of each broker's used bytes that its journal takes. It comes and goes with the load, so it
    /// is no reason to relieve a disk.
    pub journals: BTreeMap<BrokerId, u64>,
    /// The log size of each partition. A missing partition counts as empty.
    pub bytes: BTreeMap<RaftGroupId, u64>,
    /// The bytes that each new replica has received.
    pub copied: BTreeMap<(RaftGroupId, BrokerId), u64>,
    /// The new replicas that cannot be completed.
    pub blocked: BTreeSet<(RaftGroupId, BrokerId)>,
    /// How often each such copy has been given up. Any other broker is a better receiver.
    pub abandoned: BTreeMap<(RaftGroupId, BrokerId), u32>,
    /// [`Proposal::relieving`] of the last plan. These brokers are relieved even below the high mark.
    pub relieving: BTreeSet<BrokerId>,
    /// The time.
    pub now: Timestamp,
}

/// The goals that the controller pursues besides the necessary ones.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Goals {
    /// Whether to relieve full disks.
    pub relief: bool,
    /// Whether to spread the partitions that depend on one rack.
    pub racks: bool,
    /// Whether to even out the load.
    pub evenness: bool,
}

/// The result of planning.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Proposal {
    /// The moves, most urgent first.
    pub moves: Vec<PlannedMove>,
    /// The load of each live broker that stays, before and after the moves.
    pub loads: BTreeMap<BrokerId, (Load, Load)>,
    /// The goals that the plan does not meet.
    pub shortfalls: Vec<Shortfall>,
    /// The brokers whose relief needs more moves than may start now.
    pub relieving: BTreeSet<BrokerId>,
}

/// A broker's load according to the replica assignments, as if all moves had finished.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Load {
    /// The number of replicas.
    pub replicas: u64,
    /// The total size of the replicas' logs, where known.
    pub bytes: u64,
    /// The number of partitions with this broker as preferred leader.
    pub leaders: u64,
}

/// A goal that cannot be met.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Shortfall {
    /// The goal.
    pub reason: MoveReason,
    /// The broker that keeps replicas. For evenness, the broker that gets too few.
    pub broker: BrokerId,
    /// What stands in the way.
    pub obstacle: Obstacle,
    /// The number of replicas that stay.
    pub replicas: u32,
    /// The bytes that stay.
    pub bytes: u64,
}

/// Why a replica cannot move.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Obstacle {
    /// No suitable broker has room.
    Room,
    /// Every live broker that could take it has a replica already.
    Brokers,
    /// The storage of every broker that could take it has failed.
    Storage,
    /// The partition has no quorum.
    Quorum,
}

/// Plans the moves that the controller should start now.
#[must_use]
pub fn next_moves(machine: &Machine, facts: &Facts, goals: Goals) -> Proposal {
    let mut layout = Layout::new(machine, facts);
    layout.unblock();
    layout.evacuate();
    let is_rebuilding = layout.is_rebuilding();
    if is_rebuilding {
        layout.displace();
    }
    if goals.relief {
        layout.relieve();
    }
    if goals.racks && !is_rebuilding {
        layout.spread_essential_racks();
    }
    layout.widen(TopicId::CONSUMER_GROUPS, REPLICATION_FACTOR_DEFAULT_MAX as usize);
    // Evening out goes in waves, so that each starts from a settled layout.
    if goals.evenness && !is_rebuilding && layout.is_quiet() {
        layout.plan_wave();
    }
    layout.finish_paced()
}

/// Plans all moves of an operator's rebalance, for up to `moves_max` partitions.
#[must_use]
pub fn plan_rebalance(machine: &Machine, facts: &Facts, moves_max: usize) -> Proposal {
    let mut layout = Layout::new(machine, facts);
    (layout.moves_max, layout.is_requested) = (moves_max, true);
    layout.relieve();
    layout.spread_racks();
    layout.even_replicas();
    while layout.even_bytes() && layout.even_replicas() {}
    layout.even_leaders();
    layout.finish()
}

/// Plans all moves that empty the lost and the draining brokers.
#[must_use]
pub fn plan_evacuation(machine: &Machine, facts: &Facts) -> Proposal {
    let mut layout = Layout::new(machine, facts);
    layout.evacuate();
    layout.finish()
}
