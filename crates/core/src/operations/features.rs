//! `FinalizeUpgrade`: raises the cluster's feature level.

use tidelog_proto::v1::{Error, Feature, FinalizeUpgradeRequest, FinalizeUpgradeResponse};
use tidelog_state::metadata::{Command, Machine, Outcome};
use tidelog_types::{FEATURES, FeatureLevel};
use tokio::time::Instant;
use tracing::info;

use crate::Session;
use crate::auth::{Operation, Resource};
use crate::cluster::rejected;
use crate::cluster::unexpected;
use crate::request::admin_deadline;

impl Session {
    pub(crate) async fn handle_finalize_upgrade(
        &self,
        request: FinalizeUpgradeRequest,
    ) -> Result<FinalizeUpgradeResponse, Error> {
        self.authorize(Operation::Alter, Resource::Cluster)?;
        let deadline = admin_deadline(request.timeout_ms)?;
        let cluster = self.core.cluster()?;
        cluster.catch_up(deadline).await?;
        let machine = cluster.machine();
        let previous = machine.feature_level();
        let level = match request.level {
            0 => machine.newest_common_level(),
            level => FeatureLevel(level),
        };
        let command = Command::FinalizeUpgrade { level };
        // Validate the command before proposing it. Even a rejected command is stored in the
        // metadata log, and an older broker that cannot decode it would stop applying that log. For
        // the same reason, propose nothing if the level is unchanged.
        machine.dry_run(&command, self.core.now()).map_err(rejected)?;
        let mut warnings = Vec::from_iter(crate::tiering::health::upgrade_warning(&machine, level));
        if previous < FeatureLevel::SAFE_DEFAULTS && level >= FeatureLevel::SAFE_DEFAULTS {
            // The review must leave time for the command.
            let half = deadline.saturating_duration_since(Instant::now()) / 2;
            warnings.extend(self.with_earlier_defaults(&machine, deadline - half).await?);
        }
        if level != previous && !request.validate_only {
            match cluster.propose(&command, deadline).await? {
                Outcome::FeatureLevel { .. } => {}
                other => return Err(unexpected(&other)),
            }
            info!(%previous, %level, "raised the feature level of the cluster");
            for warning in &warnings {
                tracing::warn!(warning, "a stored resource needs review at the new feature level");
            }
        }
        let new = FEATURES.iter().filter(|feature| feature.level > previous);
        let features = new.filter(|feature| feature.level <= level).map(|feature| Feature {
            level: feature.level.0,
            name: feature.name.to_owned(),
            allows: feature.allows.to_owned(),
        });
        let features = features.collect();
        Ok(FinalizeUpgradeResponse {
            previous_level: previous.0,
            level: level.0,
            features,
            warnings,
        })
    }

    /// The stored topics, queues and ACLs that the safe defaults would treat differently.
    async fn with_earlier_defaults(
        &self,
        machine: &Machine,
        deadline: Instant,
    ) -> Result<Vec<String>, Error> {
        let topics = crate::key_placement::review_stored_topics(self, deadline).await?.into_iter();
        let topics = topics.map(|(name, reason)| format!("topic {name}: {reason}"));
        let queues = machine.queues_with_earlier_defaults().into_iter();
        let queues = queues.map(|(name, reason)| format!("queue {name}: {reason}"));
        let acls = machine.security().acls().iter();
        let acls = acls.filter_map(|acl| Some(format!("ACL {acl}: {}", acl.validate_new().err()?)));
        Ok(topics.chain(queues).chain(acls).collect())
    }
}
