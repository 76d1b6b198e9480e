//! Replicates the damage that any replica has found, and repairs it without an operator.
//!
//! The leader examines a few suspect objects per step, so that uploads continue in between. It repeats what
//! it could not repair ever less often, and at once when the damage changes or a broker returns.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use tidelog_metadata::TierMode;
use tidelog_state::archive::{ArchiveCommand, Damage, ObjectId, Row};
use tidelog_types::{BrokerId, FeatureLevel, Offset};
use tokio::time::Instant;
use tracing::error;

use super::{Evidence, Leader, Loss};
use crate::StoreError;
use crate::intent::Intent;
use crate::store::damage;
use crate::worker::integrity::known_damage;

/// The most objects that one step examines.
const OBJECTS_MAX: usize = 16;

/// The pauses between passes over the damage.
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(3_600);
/// The longest pause after a step has failed, as during an outage of the store.
const FAILURE_PAUSE_MAX: Duration = Duration::from_secs(30);

/// What a leader remembers between steps.
#[derive(Debug)]
pub(super) struct Healer {
    /// The damage and the live brokers after the last step.
    seen: (Damage, BTreeSet<BrokerId>),
    /// Where the current pass continues.
    cursor: Offset,
    due: Instant,
    pause: Duration,
}

impl Default for Healer {
    fn default() -> Self {
        Self {
            seen: Default::default(),
            cursor: Offset::ZERO,
            due: Instant::now(),
            pause: PAUSE_MIN,
        }
    }
}

impl Leader<'_> {
    /// Whether there is damage that needs a repair.
    pub(super) fn has_damage(&self) -> bool {
        let is_known =
            !self.partition.archive().damage.is_empty() || !self.remote().damage().is_empty();
        is_known && self.policy().mode != TierMode::Deleting
    }

    pub(super) fn is_healing_due(&self) -> bool {
        self.healer.due <= Instant::now() || self.healer.seen != self.situation()
    }

    /// Takes one step of a pass over the damage.
    pub(super) async fn heal(&mut self) -> Result<(), StoreError> {
        if self.healer.seen != self.situation() {
            self.healer.pause = PAUSE_MIN;
        }
        let step = self.heal_from(self.healer.cursor).await;
        self.healer.seen = self.situation();
        let healer = &mut self.healer;
        healer.cursor = step.as_ref().ok().copied().flatten().unwrap_or_default();
        let pause = match step {
            Ok(Some(_)) => {
                healer.due = Instant::now();
                return Ok(());
            }
            Ok(None) => healer.pause,
            Err(_) => healer.pause.min(FAILURE_PAUSE_MAX),
        };
        healer.due = Instant::now() + pause;
        healer.pause = (healer.pause * 2).min(PAUSE_MAX);
        step.map(drop).inspect_err(|_| self.note_failure())
    }

    /// Replicates this replica's findings, and that the objects with the offsets `intact` have been verified.
    pub(super) async fn record_damage(
        &mut self,
        intact: &[Range<Offset>],
    ) -> Result<(), StoreError> {
        let mut archive = self.partition.archive();
        let retained = self.log_start()..archive.extent.end;
        self.remote().forget_damage(Offset::ZERO..retained.start);
        self.remote().forget_damage(retained.end..Offset(u64::MAX));
        let left = intact.iter().cloned().fold(archive.damage, |left, range| left.without(range));
        let damage = left.with(self.remote().damage().iter()).within(retained);
        if damage == archive.damage
            || self.cx.cluster.machine().feature_level() < FeatureLevel::SAFE_DEFAULTS
        {
            return Ok(());
        }
        // To a broker with the wrong store, every object is missing.
        self.cx.confirm_store(Intent::Upload).await?;
        archive.damage = damage;
        self.replicate(ArchiveCommand::new(self.term, archive)).await
    }

    /// Returns where the pass continues, unless it is complete.
    async fn heal_from(&mut self, from: Offset) -> Result<Option<Offset>, StoreError> {
        self.record_damage(&[]).await?;
        let mut suspects = known_damage(&self.partition).within(from..Offset(u64::MAX));
        if suspects.is_empty() {
            return Ok(None);
        }
        // A manifest can be missing because a later leader has superseded it.
        self.listed = None;
        self.confirm().await?;
        let mut rows = match damage(self.suspect_rows(&suspects).await)? {
            Ok(rows) => rows,
            Err(err) => {
                error!(group = %self.group(), %err, "a list of objects is damaged, rebuilding it");
                self.repair(&BTreeSet::new(), Evidence::Checksum, Loss::Refused).await?;
                self.suspect_rows(&suspects).await?
            }
        };
        let next = rows.get(OBJECTS_MAX).map(|row| row.extent.start);
        rows.truncate(OBJECTS_MAX);
        let damaged = self.examine(&rows).await?;
        if !damaged.is_empty() {
            self.repair(&damaged, Evidence::Checksum, Loss::Refused).await?;
            let examined = from..next.unwrap_or(Offset(u64::MAX));
            suspects = known_damage(&self.partition).within(examined);
            let rows = self.suspect_rows(&suspects).await?;
            self.examine(&rows).await?;
        }
        Ok(next)
    }

    async fn suspect_rows(&self, suspects: &Damage) -> Result<Vec<Row>, StoreError> {
        let ranges = Vec::from_iter(suspects.iter());
        self.stored_rows(&self.partition.archive(), &ranges).await
    }

    /// Verifies objects, replicates the results, and returns the damaged objects.
    async fn examine(&mut self, rows: &[Row]) -> Result<BTreeSet<ObjectId>, StoreError> {
        let mut damaged = BTreeSet::new();
        let mut intact = Vec::new();
        for row in rows {
            let verdict = self.verify(*row, Duration::ZERO).await?;
            self.note_verdict(row, &verdict);
            match verdict {
                Ok(()) => intact.push(row.extent.start..row.extent.end),
                Err(err) => {
                    error!(group = %self.group(), %err, "an object is damaged, looking for a copy of its records");
                    damaged.insert(row.id);
                }
            }
        }
        self.record_damage(&intact).await?;
        Ok(damaged)
    }

    fn situation(&self) -> (Damage, BTreeSet<BrokerId>) {
        (known_damage(&self.partition), self.cx.cluster.live_brokers())
    }
}
