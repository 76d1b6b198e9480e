//! Creates, grows, configures and deletes one topic.

use tidelog_state::metadata::{
    AssignmentTarget, Command, ConfigChange, ConfigScope, Machine, Outcome, Partition,
    ScopedConfig, TopicState,
};
use tidelog_types::{BrokerId, ErrorCode, TopicId};
use tokio::time::timeout_at;
use tracing::info;

use super::{Admin, Response, config_scope, find_topic};
use crate::Error;
use crate::auth::{Operation, Resource};
use crate::cluster::{Cluster, unexpected};
use crate::security::audit::changes::Change;
use crate::topics::{format_changes, propose_deletion};

/// Config names with their new values. `None` removes an override.
pub type ConfigChanges = Vec<(String, Option<String>)>;

/// How the partitions of a new topic are assigned to brokers.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Placement {
    /// The controller chooses the brokers.
    Automatic {
        /// The number of partitions, or `None` for `kafka.default_partitions`.
        partitions: Option<u32>,
        /// The number of replicas per partition, or `None` for the default.
        replication_factor: Option<u32>,
    },
    /// The replicas of each partition, in partition order. The first is the preferred leader.
    Assigned(Vec<Vec<BrokerId>>),
}

/// A topic that was created, or that passed validation.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct TopicInfo {
    /// The topic's id, or `None` if it was only validated.
    pub id: Option<TopicId>,
    /// The number of partitions.
    pub partitions: u32,
    /// The number of replicas per partition.
    pub replication_factor: u32,
    /// Every config of the topic.
    pub configs: Vec<ScopedConfig>,
}

impl Admin {
    /// Creates a topic. Its partitions elect their leaders in the background.
    #[inline(never)]
    pub fn create_topic<'a>(
        &'a self,
        name: &'a str,
        placement: Placement,
        configs: Vec<(String, String)>,
    ) -> Response<'a, TopicInfo> {
        Box::pin(async move {
            self.session.authorize(Operation::Create, Resource::Topic(name))?;
            let (cluster, _permit) = self.begin().await?;
            let id = TopicId(self.session.core.env.random_uuid().as_u128());
            let command = self.creation(&cluster, id, name.to_owned(), placement, configs);
            let (mut outcome, preview) = self.preview(&cluster, &command)?;
            let configs = preview.scoped_configs(ConfigScope::Topic(id)).unwrap_or_default();
            drop(preview);
            if !self.validate_only {
                let change = Change::topic("CreateTopic", name, format_overrides(&configs));
                let proposal = self.session.propose_partitions(&cluster, &command, self.deadline);
                outcome = self.session.audited([change], proposal).await?;
            }
            let Outcome::TopicCreated { partitions, replication_factor, .. } = outcome else {
                return Err(unexpected(&outcome));
            };
            if self.validate_only {
                return Ok(TopicInfo { id: None, partitions, replication_factor, configs });
            }
            let set = format_overrides(&configs);
            info!(topic = name, %id, partitions, replication_factor, configs = set, "created a topic");
            Ok(TopicInfo { id: Some(id), partitions, replication_factor, configs })
        })
    }

    fn creation(
        &self,
        cluster: &Cluster,
        topic: TopicId,
        name: String,
        placement: Placement,
        configs: Vec<(String, String)>,
    ) -> Command {
        let unreachable = cluster.dead_brokers();
        match placement {
            Placement::Automatic { partitions, replication_factor } => Command::CreateTopic {
                topic,
                name,
                partitions: partitions.or(Some(self.session.core.config.kafka.default_partitions)),
                replication_factor,
                configs,
                rotation: self.rotation(),
                unreachable,
            },
            Placement::Assigned(assignments) => {
                let target = AssignmentTarget::NewTopic { name, configs };
                Command::CreateAssigned { topic, target, assignments, unreachable }
            }
        }
    }

    /// Raises a topic's partition count to `partitions`. `assignments` has the replicas of each new
    /// partition, or is `None` to let the controller choose them.
    #[inline(never)]
    pub fn add_partitions<'a>(
        &'a self,
        name: &'a str,
        partitions: u32,
        assignments: Option<Vec<Vec<BrokerId>>>,
    ) -> Response<'a, ()> {
        Box::pin(async move {
            self.session.authorize(Operation::Alter, Resource::Topic(name))?;
            let (cluster, _permit) = self.begin().await?;
            let command = self.growth(&cluster, name, partitions, assignments)?;
            self.preview(&cluster, &command)?;
            if !self.validate_only {
                let change =
                    Change::topic("CreatePartitions", name, format!("partitions={partitions}"));
                let proposal = self.session.propose_partitions(&cluster, &command, self.deadline);
                self.session.audited([change], proposal).await?;
                info!(topic = name, partitions, "added partitions to a topic");
            }
            Ok(())
        })
    }

    fn growth(
        &self,
        cluster: &Cluster,
        name: &str,
        partitions: u32,
        assignments: Option<Vec<Vec<BrokerId>>>,
    ) -> Result<Command, Error> {
        let machine = cluster.machine();
        let found = find_topic(&machine, name)?;
        let (topic, present) = (found.id, found.partitions.len() as u32);
        if partitions <= present {
            let message = format!(
                "topic {name} already has {present} partition(s), and the count can only be raised"
            );
            return Err(Error::new(ErrorCode::InvalidPartitions, message));
        }
        let unreachable = cluster.dead_brokers();
        let Some(assignments) = assignments else {
            let rotation = self.rotation();
            return Ok(Command::AddPartitions { topic, partitions, rotation, unreachable });
        };
        let (added, listed) = (partitions - present, assignments.len());
        if listed != added as usize {
            let message =
                format!("the request adds {added} partition(s), but assigns replicas for {listed}");
            return Err(Error::new(ErrorCode::InvalidReplicaAssignment, message));
        }
        let target = AssignmentTarget::ExistingTopic { first_partition: present };
        Ok(Command::CreateAssigned { topic, target, assignments, unreachable })
    }

    fn rotation(&self) -> u32 {
        (self.session.core.env.node.entropy)() as u32
    }

    /// Waits until every partition of these topics has elected its first leader. The wait ends
    /// before the request's deadline, so that there is still time to tell the client that its
    /// topics or partitions were created.
    #[inline(never)]
    pub fn wait_for_leaders<'a>(&'a self, names: &'a [String]) -> Response<'a, ()> {
        Box::pin(async move {
            if self.validate_only {
                return Ok(());
            }
            let mut changes = self.session.core.cluster()?.machine_changes();
            let has_leaders = |machine: &Machine, name: &str| {
                let topic = machine.topic_by_name(name);
                topic.is_none_or(|topic| !topic.partitions.iter().any(Partition::is_creating))
            };
            let elected =
                changes.wait_for(|machine| names.iter().all(|name| has_leaders(machine, name)));
            let waited = timeout_at(self.deadline - self.timeout / 4, elected).await;
            let message = "timed out waiting for the new partitions to elect leaders";
            waited.map(drop).map_err(|_| Error::new(ErrorCode::LeaderNotAvailable, message))
        })
    }

    /// Deletes the topic with this name, and returns its id.
    #[inline(never)]
    pub fn delete_topic<'a>(&'a self, name: &'a str) -> Response<'a, TopicId> {
        Box::pin(async move {
            self.session.authorize(Operation::Delete, Resource::Topic(name))?;
            let (cluster, _permit) = self.begin().await?;
            let id = find_topic(&cluster.machine(), name)?.id;
            self.delete(&cluster, name, id).await?;
            Ok(id)
        })
    }

    /// Deletes the topic with this id, and returns its name.
    #[inline(never)]
    pub fn delete_topic_by_id(&self, id: TopicId) -> Response<'_, String> {
        Box::pin(async move {
            let (cluster, _permit) = self.begin().await?;
            let machine = cluster.machine();
            let found = machine.topic(id).filter(|topic| topic.state == TopicState::Live);
            let Some(name) = found.filter(|_| !id.is_internal()).map(|it| it.name.to_string())
            else {
                return Err(Error::new(ErrorCode::UnknownTopicId, format!("no topic has id {id}")));
            };
            // Don't reveal the topic's name in the error.
            self.session.authorize(Operation::Delete, Resource::Topic(&name)).map_err(|error| {
                Error {
                    message: format!("not authorized: deleting topic {id} needs Delete on it"),
                    ..error
                }
            })?;
            self.delete(&cluster, &name, id).await?;
            Ok(name)
        })
    }

    async fn delete(&self, cluster: &Cluster, name: &str, id: TopicId) -> Result<(), Error> {
        let proposal = propose_deletion(cluster, name, id, self.deadline);
        self.session.audited([Change::topic("DeleteTopic", name, "")], proposal).await
    }

    /// Changes the configs of a topic, or the cluster-wide defaults if `topic` is `None`. `edit`
    /// computes the changes from the current configs. They are applied atomically, but a concurrent
    /// change can come between the read and the write.
    #[inline(never)]
    pub fn change_configs<'a>(
        &'a self,
        topic: Option<&'a str>,
        edit: &'a (dyn Fn(&[ScopedConfig]) -> Result<ConfigChanges, Error> + Sync),
    ) -> Response<'a, ()> {
        Box::pin(async move {
            let resource = topic.map_or(Resource::Cluster, Resource::Topic);
            self.session.authorize(Operation::AlterConfigs, resource)?;
            let (cluster, _permit) = self.begin().await?;
            let machine = cluster.machine();
            let scope = config_scope(&machine, topic)?;
            let edited = edit(&machine.scoped_configs(scope).unwrap_or_default())?;
            let changes: Vec<_> =
                edited.into_iter().map(|(key, value)| ConfigChange { key, value }).collect();
            if changes.is_empty() {
                return Ok(());
            }
            let configs = format_changes(&changes);
            let command = Command::SetConfigs { scope, changes };
            self.preview(&cluster, &command)?;
            if self.validate_only {
                return Ok(());
            }
            let change = match topic {
                Some(topic) => Change::topic("AlterConfigs", topic, &configs),
                None => Change::cluster("AlterConfigs", &configs),
            };
            self.session.audited([change], cluster.propose(&command, self.deadline)).await?;
            match topic {
                Some(topic) => info!(topic, configs, "changed topic configs"),
                None => info!(configs, "changed the topic defaults"),
            }
            Ok(())
        })
    }
}

/// Formats a topic's overrides for the log, as in `retention.ms=1000 segment.ms=500`.
fn format_overrides(configs: &[ScopedConfig]) -> String {
    let format = |config: &ScopedConfig| {
        config.topic.as_ref().map(|value| format!("{}={value}", config.spec.name()))
    };
    configs.iter().filter_map(format).collect::<Vec<_>>().join(" ")
}
