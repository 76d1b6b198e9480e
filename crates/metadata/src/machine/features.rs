//! The cluster's feature level: checking it and raising it. Compare KIP-584.

use tidelog_state::{Rejection, codec};
use tidelog_types::{BrokerId, ErrorCode, FeatureLevel, FeatureLevels, Timestamp};

use crate::{
    Broker, Change, Command, ConfigKey, ConfigSpec, Machine, Outcome, Reply, TieringChange,
};

impl Machine {
    /// The cluster's feature level.
    #[must_use]
    pub const fn feature_level(&self) -> FeatureLevel {
        self.feature_level
    }

    /// Checks that the cluster has reached the level `needed`. `what` names the feature in the
    /// error.
    ///
    /// # Errors
    /// `UNSUPPORTED` if the level is too low. The message explains how to raise it.
    pub fn require(&self, needed: FeatureLevel, what: &str) -> Result<(), Rejection> {
        let level = self.feature_level;
        if level >= needed {
            return Ok(());
        }
        let message = format!(
            "{what} needs feature level {needed}, but the cluster is at level {level}: upgrade all \
             brokers, then run `tidelog cluster finalize-upgrade`"
        );
        Err(Rejection::new(ErrorCode::Unsupported, message))
    }

    /// Checks that the cluster's feature level allows this command. Call this before proposing the
    /// command. Rejecting it later is not enough: an older broker stops applying the log at any
    /// command that it cannot decode. A successful check stays valid, because the level never goes
    /// down.
    ///
    /// # Errors
    /// See [`Machine::require`].
    pub fn permits(&self, command: &Command) -> Result<(), Rejection> {
        if let Some((level, field)) = codec::needed_level(command) {
            self.require(level, field)?;
        }
        match command {
            Command::JoinBroker { .. } => {
                self.require(FeatureLevel::IDS, "joining without a broker_id")
            }
            Command::CreateAssigned { .. } => {
                self.require(FeatureLevel::KAFKA, "an explicit replica assignment")
            }
            Command::ChangeSecurity { .. } => {
                self.require(FeatureLevel::SECURITY, "changing users, tokens, ACLs or quotas")
            }
            Command::ChangeQueues { change } => match change.level() {
                level @ FeatureLevel::PRIORITIES => {
                    self.require(level, "a queue with priorities or a byte limit")
                }
                level @ FeatureLevel::ROUTES => self.require(level, "setting the user of a route"),
                level => self.require(level, "a queue"),
            },
            Command::ChangeSchemas { .. } => {
                self.require(FeatureLevel::SCHEMAS, "the schema registry")
            }
            Command::ChangeMirror { change, .. } => self.require(change.level(), "a mirror"),
            Command::ChangeTiering {
                change: TieringChange::Claim { .. } | TieringChange::Planned(..),
            } => self.require(FeatureLevel::BACKUPS, "guarding a backup"),
            Command::ChangeTiering { .. } => self.require(FeatureLevel::TIERING, "tiered storage"),
            Command::Balance { .. } | Command::SetClusterSettings { .. } => {
                self.require(FeatureLevel::BALANCER, "the balancer")
            }
            Command::FreezeForPromotion { .. } | Command::ReportMove { .. } => {
                self.require(FeatureLevel::REPORTS, "recording a move")
            }
            Command::ConfirmKeyPlacement { .. } => {
                self.require(FeatureLevel::SAFE_DEFAULTS, "confirming the placement of keys")
            }
            Command::SetReadOnly { .. } => {
                self.require(FeatureLevel::MIRRORING, "a read-only topic")
            }
            _ => Ok(()),
        }
    }

    /// Checks that the feature level allows these (name, value) config changes.
    ///
    /// # Errors
    /// See [`Machine::require`]. Unknown names and invalid values are left for the caller to
    /// reject.
    pub(crate) fn require_for_configs<'a>(
        &self,
        changes: impl Iterator<Item = (&'a str, Option<&'a str>)>,
    ) -> Result<(), Rejection> {
        for (name, text) in changes {
            if let Some(needed) = ConfigSpec::find(name).and_then(|spec| spec.since) {
                self.require(needed, name)?;
            }
            let Ok(key) = ConfigKey::from_name(name) else { continue };
            let value = text.and_then(|text| key.parse(text).ok());
            let needed = value.map_or(key.since(), |value| key.since_with(value));
            match value {
                Some(value) => self.require(needed, &format!("{key}={value}"))?,
                None => self.require(needed, key.name())?,
            }
        }
        Ok(())
    }

    /// The highest level that all brokers support.
    #[must_use]
    pub fn newest_common_level(&self) -> FeatureLevel {
        let newest = self.brokers.values().map(|broker| broker.levels().max).min();
        newest.unwrap_or_default().max(self.feature_level)
    }

    /// Checks that the feature level can be set to `level`. The current level always passes.
    ///
    /// # Errors
    /// `FEATURE_UPDATE_FAILED` if `level` is below the current level, or if some brokers don't
    /// support it. The message names those brokers.
    pub fn check_finalize(&self, level: FeatureLevel) -> Result<(), Rejection> {
        let present = self.feature_level;
        if level < present {
            return Err(failed(format!(
                "the feature level cannot be lowered from {present} to {level}"
            )));
        }
        let lacks = |broker: &&Broker| level > present && !broker.levels().contains(level);
        let lacking: Vec<String> = self.brokers.values().filter(lacks).map(show_levels).collect();
        if lacking.is_empty() {
            return Ok(());
        }
        Err(failed(format!(
            "feature level {level} is not supported by {}: upgrade or remove those brokers first",
            lacking.join(", ")
        )))
    }

    /// Raises the feature level.
    pub(crate) fn finalize(
        &mut self,
        level: FeatureLevel,
        now: Timestamp,
        changes: &mut Vec<Change>,
    ) -> Reply {
        self.check_finalize(level)?;
        if level > self.feature_level {
            let before = std::mem::replace(&mut self.feature_level, level);
            changes.push(Change::FeatureLevel);
            if before < FeatureLevel::PROTECTION && level >= FeatureLevel::PROTECTION {
                self.migrate_protection(changes);
            }
            if before < FeatureLevel::ROUTES {
                self.restart_vouching(now);
            }
            if before < FeatureLevel::FAILOVERS && level >= FeatureLevel::FAILOVERS {
                self.assume_source_schema_ids();
            }
        }
        Ok(Outcome::FeatureLevel { level })
    }
}

/// Checks that a broker that supports `levels` can run in a cluster at `level`.
///
/// # Errors
/// A one-line message that tells the operator which version to run.
pub fn check_levels(
    level: FeatureLevel,
    levels: FeatureLevels,
    broker: BrokerId,
) -> Result<(), String> {
    if levels.contains(level) {
        return Ok(());
    }
    let what = match level > levels.max {
        true => "start it with a newer version of tidelog",
        false => {
            "start it with the previous version, and run `tidelog cluster finalize-upgrade` once \
             all brokers run that version"
        }
    };
    Err(format!(
        "the cluster is at feature level {level}, but broker {broker} supports {levels}: {what}"
    ))
}

fn failed(message: String) -> Rejection {
    Rejection::new(ErrorCode::FeatureUpdateFailed, message)
}

fn show_levels(broker: &Broker) -> String {
    let (id, levels) = (broker.id, broker.levels());
    match &broker.software {
        Some(software) => format!("broker {id} ({software}, supports {levels})"),
        None => format!("broker {id} (unknown version, supports {levels})"),
    }
}
