//! Old names of public items, kept for compatibility and re-exported at their original paths.

use std::collections::{BTreeMap, BTreeSet};

use tidelog_types::{BrokerId, MemberId, PartitionId, RaftGroupId, Timestamp, TopicId};

use crate::metadata::{Command, Partition, RebuildForecast, Reply};
use crate::{group, metadata, partition};

/// The old name of [`Rejection`](metadata::Rejection).
#[deprecated(note = "renamed to `Rejection`")]
pub type Refusal = metadata::Rejection;

/// The old name of [`RebuildForecast`].
#[deprecated(note = "renamed to `RebuildForecast`")]
pub type Outlook = RebuildForecast;

/// The old name of [`PlanInputs`](metadata::PlanInputs).
#[deprecated(note = "renamed to `PlanInputs`")]
pub type Grounds<'a> = metadata::PlanInputs<'a>;

/// The old name of [`Ownership`](group::Ownership).
#[deprecated(note = "renamed to `Ownership`")]
pub type Holding = group::Ownership;

/// The old name of [`BatchOutcome`](partition::BatchOutcome).
#[deprecated(note = "renamed to `BatchOutcome`")]
pub type Answer = partition::BatchOutcome;

/// The old name of [`BatchResult`](partition::BatchResult).
#[deprecated(note = "renamed to `BatchResult`")]
pub type BatchAnswer = partition::BatchResult;

/// The old name of [`forecast_rebuild`](metadata::forecast_rebuild).
#[deprecated(note = "renamed to `forecast_rebuild`")]
#[must_use]
pub fn outlook(
    machine: &metadata::Machine,
    from: &BTreeSet<BrokerId>,
    live: &BTreeSet<BrokerId>,
    takers: &BTreeSet<BrokerId>,
) -> BTreeMap<BrokerId, RebuildForecast> {
    metadata::forecast_rebuild(machine, from, live, takers)
}

impl metadata::Machine {
    /// The old name of [`Self::dry_run`].
    ///
    /// # Errors
    /// If applying the command now would reject it.
    #[deprecated(note = "renamed to `dry_run`")]
    pub fn rehearse(&self, command: &Command, now: Timestamp) -> Reply {
        self.dry_run(command, now)
    }

    /// The old name of [`Self::eligible_brokers`].
    #[deprecated(note = "renamed to `eligible_brokers`")]
    pub fn takers(&self) -> impl Iterator<Item = &metadata::Broker> {
        self.eligible_brokers()
    }

    /// The old name of [`Self::eligible_brokers_without`].
    #[deprecated(note = "renamed to `eligible_brokers_without`")]
    pub fn takers_without(&self, id: BrokerId) -> impl Iterator<Item = BrokerId> {
        self.eligible_brokers_without(id)
    }

    /// The old name of [`Self::partitions_blocking_drain`].
    #[deprecated(note = "renamed to `partitions_blocking_drain`")]
    pub fn stuck_without(&self, id: BrokerId) -> impl Iterator<Item = (RaftGroupId, &Partition)> {
        self.partitions_blocking_drain(id)
    }
}

impl group::Group {
    /// The old name of [`Self::next_owner`].
    #[must_use]
    #[deprecated(note = "renamed to `next_owner`")]
    pub fn next_holder(&self, topic: TopicId, partition: PartitionId) -> Option<&MemberId> {
        self.next_owner(topic, partition)
    }
}
