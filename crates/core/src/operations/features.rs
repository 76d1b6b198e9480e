//! `FinalizeUpgrade`: raises the cluster's feature level.

use tidelog_metadata::{BrokerSpec, Command, Machine, Outcome, Software};
use tidelog_proto::v1::{Error, Feature, FinalizeUpgradeRequest, FinalizeUpgradeResponse};
use tidelog_types::{BrokerId, ErrorCode, FEATURES, FeatureLevel};
use tokio::time::Instant;
use tracing::info;

use super::raise::{self, SERVES_FROM};
use crate::auth::{Operation, Resource};
use crate::cluster::{Cluster, rejected, unexpected};
use crate::request::{admin_deadline, invalid, unknown_broker};
use crate::{Core, Session};

impl Session {
    pub(crate) async fn handle_finalize_upgrade(
        &self,
        request: FinalizeUpgradeRequest,
    ) -> Result<FinalizeUpgradeResponse, Error> {
        self.authorize(Operation::Alter, Resource::Cluster)?;
        let deadline = admin_deadline(request.timeout_ms)?;
        let cluster = self.core.cluster_even_if_held()?;
        cluster.catch_up(deadline).await?;
        let machine = cluster.machine();
        let previous = machine.feature_level();
        let lost = Vec::from_iter(request.without_broker_ids.iter().copied().map(BrokerId));
        let level = if previous < SERVES_FROM {
            check_raise(&cluster, request.level, &lost)?;
            SERVES_FROM
        } else {
            check_finalize(&self.core, &machine, request.level, &lost)?
        };
        let mut warnings = Vec::from_iter(machine.tiering_upgrade_warning(level));
        if previous < FeatureLevel::SAFE_DEFAULTS && level >= FeatureLevel::SAFE_DEFAULTS {
            // The review must leave time for the command.
            let half = deadline.saturating_duration_since(Instant::now()) / 2;
            warnings.extend(self.with_earlier_defaults(&machine, deadline - half).await?);
        }
        if level != previous && !request.validate_only {
            self.register_lost(&cluster, &lost, deadline).await?;
            match cluster.propose(&Command::FinalizeUpgrade { level }, deadline).await? {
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

    /// Registers this build's feature levels for the `lost` brokers, so that the metadata accepts the
    /// raise. If one of them starts its old version again, it exits on seeing the cluster's level.
    async fn register_lost(
        &self,
        cluster: &Cluster,
        lost: &[BrokerId],
        deadline: Instant,
    ) -> Result<(), Error> {
        let machine = cluster.machine();
        for broker in machine.brokers().filter(|broker| lost.contains(&broker.id)) {
            let (version, commit) =
                broker.software.as_ref().map_or(("", ""), |last| (last.version(), last.commit()));
            let spec = BrokerSpec {
                id: broker.id,
                incarnation: broker.incarnation,
                rack: broker.rack.clone(),
                addresses: broker.addresses.clone(),
                software: Some(Software::new(version, commit, self.core.env.software.levels)),
            };
            cluster.propose(&Command::RegisterBroker { broker: spec }, deadline).await?;
            info!(broker = %broker.id, "the feature level is raised without a broker");
        }
        Ok(())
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

/// Checks that a held cluster can be raised without the `lost` brokers.
fn check_raise(cluster: &Cluster, wanted: u32, lost: &[BrokerId]) -> Result<(), Error> {
    let failed = |message: String| Err(Error::new(ErrorCode::FeatureUpdateFailed, message));
    if wanted != 0 && wanted != SERVES_FROM.0 {
        return failed(format!("the cluster must first be raised to feature level {SERVES_FROM}"));
    }
    let (machine, live) = (cluster.machine(), cluster.node.live());
    let mut awaited = raise::awaited(&machine);
    for id in lost {
        let broker = machine.broker(*id).ok_or_else(|| unknown_broker(&machine, *id))?;
        if live.contains(&broker.node()) {
            let remedy = match awaited.contains(id) {
                true => "an older version: stop it, or start it with this version",
                false => "this version: leave it out of --without",
            };
            return failed(format!("broker {id} is running {remedy}"));
        }
    }
    awaited.retain(|id| !lost.contains(id));
    if awaited.is_empty() {
        return Ok(());
    }
    failed(format!("{}; name any that will not return with --without", raise::describe(&awaited)))
}

/// Returns the level to which a serving cluster can be raised.
fn check_finalize(
    core: &Core,
    machine: &Machine,
    wanted: u32,
    lost: &[BrokerId],
) -> Result<FeatureLevel, Error> {
    if !lost.is_empty() {
        return Err(invalid(format!(
            "the cluster is at feature level {} and serves already, so --without does not apply: \
             drain and remove a lost broker instead",
            machine.feature_level()
        )));
    }
    let level = if wanted == 0 { machine.newest_common_level() } else { FeatureLevel(wanted) };
    // Validate the command before proposing it. Even a rejected command is stored in the metadata log.
    machine.dry_run(&Command::FinalizeUpgrade { level }, core.now()).map_err(rejected)?;
    Ok(level)
}
