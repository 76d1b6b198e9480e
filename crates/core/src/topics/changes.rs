//! Creates, grows, configures and deletes one topic, for every protocol.
//!
//! Each change is authorized, checked against the latest metadata, proposed, audited and logged.

use std::sync::Arc;

use tidelog_metadata::{
    AssignmentTarget, Command, ConfigChange, ConfigScope, Machine, Outcome, ScopedConfig, Topic,
    TopicState,
};
use tidelog_types::user::QuotaKey;
use tidelog_types::{BrokerId, ErrorCode, TopicId};
use tokio::sync::Semaphore;
use tokio::task::yield_now;
use tokio::time::Instant;
use tracing::info;

use super::risks::States;
use crate::auth::{Operation, Resource};
use crate::cluster::{Cluster, rejected, unexpected, unknown_topic};
use crate::key_placement::adopt_hash_for_index;
use crate::security::audit::changes::Change;
use crate::security::audit::requests::format_configs;
use crate::topics::risks::compare;
use crate::{Error, Session, invalid, limits};

/// Config names with their new values. `None` removes an override.
pub type ConfigChanges = Vec<(String, Option<String>)>;

/// How the partitions of a new topic are assigned to brokers.
#[derive(Clone, Debug, PartialEq, Eq)]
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

/// The protocol of a request, where protocols have different rules.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Dialect {
    Native,
    /// Internal topics don't exist, a new topic has `kafka.default_partitions`, and a partition count
    /// that stays the same is an error.
    Kafka,
}

/// The changes of one request.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TopicChanges<'a> {
    pub(crate) session: &'a Session,
    pub(crate) dialect: Dialect,
    pub(crate) deadline: Instant,
    /// Whether to stop before proposing a change. A deletion ignores this.
    pub(crate) validate_only: bool,
    /// Has one permit, so that the request's changes take turns in [`TopicChanges::check`].
    pub(crate) turn: &'a Semaphore,
}

impl TopicChanges<'_> {
    /// Creates a topic. Its partitions elect their leaders in the background.
    pub(crate) async fn create(
        &self,
        name: &str,
        placement: Placement,
        configs: ConfigChanges,
    ) -> Result<TopicInfo, Error> {
        self.session.authorize(Operation::Create, Resource::Topic(name))?;
        let set = format_configs(configs.iter().map(|(key, value)| (&**key, value.as_deref())));
        let create = async {
            let with_value = |(key, value)| match value {
                Some(value) => Ok((key, value)),
                None => Err(invalid(format!("config {key} of a new topic has no value"))),
            };
            let configs = configs.into_iter().map(with_value).collect::<Result<_, _>>()?;
            let cluster = self.catch_up().await?;
            let id = TopicId(self.session.core.env.random_uuid().as_u128());
            let command = self.creation(&cluster, id, name.to_owned(), placement, configs);
            let (outcome, configs) = self.apply(&cluster, &command).await?;
            let Outcome::TopicCreated { partitions, replication_factor, .. } = outcome else {
                return Err(unexpected(&outcome));
            };
            if !self.validate_only {
                info!(topic = name, %id, partitions, replication_factor, configs = set, "created a topic");
            }
            let id = (!self.validate_only).then_some(id);
            Ok(TopicInfo { id, partitions, replication_factor, configs })
        };
        self.audited(Change::topic("CreateTopic", name, &set), create).await
    }

    /// Raises a topic's partition count to `partitions`. `assignments` has the replicas of each new
    /// partition, or is `None` to let the controller choose them.
    pub(crate) async fn add_partitions(
        &self,
        name: &str,
        partitions: u32,
        assignments: Option<Vec<Vec<BrokerId>>>,
    ) -> Result<(), Error> {
        self.session.authorize(Operation::Alter, Resource::Topic(name))?;
        let add = async {
            let cluster = self.catch_up().await?;
            let command = self.growth(&cluster, name, partitions, assignments)?;
            self.apply(&cluster, &command).await?;
            if !self.validate_only {
                info!(topic = name, partitions, "added partitions to a topic");
            }
            Ok(())
        };
        let change = Change::topic("CreatePartitions", name, format!("partitions={partitions}"));
        self.audited(change, add).await
    }

    /// Deletes the topic with this name, and returns its id.
    pub(crate) async fn delete(&self, name: &str) -> Result<TopicId, Error> {
        self.session.authorize(Operation::Delete, Resource::Topic(name))?;
        let delete = async {
            let cluster = self.catch_up().await?;
            let id = self.find(&cluster, &cluster.machine(), name)?.id;
            self.propose_deletion(&cluster, name, id).await.map(|()| id)
        };
        self.session.audited([Change::topic("DeleteTopic", name, "")], delete).await
    }

    /// Deletes the topic with this id, and returns its name.
    pub(crate) async fn delete_by_id(&self, id: TopicId) -> Result<String, Error> {
        let cluster = self.catch_up().await?;
        let machine = cluster.machine();
        let found = machine.topic(id).filter(|topic| topic.state == TopicState::Live);
        let Some(name) = found.filter(|_| !id.is_internal()).map(|topic| topic.name.to_string())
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
        let delete = self.propose_deletion(&cluster, &name, id);
        self.session.audited([Change::topic("DeleteTopic", &name, "")], delete).await?;
        Ok(name)
    }

    /// Changes the configs of a topic, or the cluster-wide defaults if `topic` is `None`. `edit`
    /// computes the changes from the current configs. They are applied atomically, but a concurrent
    /// change can come between the read and the write.
    pub(crate) async fn configure(
        &self,
        topic: Option<&str>,
        edit: impl FnOnce(&[ScopedConfig]) -> Result<ConfigChanges, Error>,
    ) -> Result<(), Error> {
        self.session
            .authorize(Operation::AlterConfigs, topic.map_or(Resource::Cluster, Resource::Topic))?;
        let edited = self.catch_up().await.and_then(|cluster| {
            let machine = cluster.machine();
            let found = topic.map(|name| self.find(&cluster, &machine, name)).transpose()?;
            let scope = found.map_or(ConfigScope::Cluster, |topic| ConfigScope::Topic(topic.id));
            Ok((cluster, scope, edit(&machine.scoped_configs(scope).unwrap_or_default())?))
        });
        if edited.as_ref().is_ok_and(|(.., changes)| changes.is_empty()) {
            return Ok(());
        }
        let changes = edited.iter().flat_map(|(.., changes)| changes);
        let configs = format_configs(changes.map(|(key, value)| (&**key, value.as_deref())));
        let configure = async {
            let (cluster, scope, changes) = edited?;
            let mut changes: Vec<_> =
                changes.into_iter().map(|(key, value)| ConfigChange { key, value }).collect();
            let before = cluster.machine();
            adopt_hash_for_index(self.session, &before, scope, &mut changes, self.deadline).await?;
            self.apply(&cluster, &Command::SetConfigs { scope, changes }).await?;
            match topic {
                _ if self.validate_only => {}
                Some(topic) => {
                    // Kafka's calls cannot show a preview, so the log says what the change puts at risk.
                    let states = States { before: &before, after: &cluster.machine() };
                    let risks = before
                        .topic_by_name(topic)
                        .map(|topic| compare(states, topic))
                        .unwrap_or_default();
                    let risks = Vec::from_iter(risks.into_iter().map(|risk| risk.message));
                    let risks = (!risks.is_empty()).then(|| risks.join("; "));
                    info!(topic, configs, risks, "changed topic configs");
                }
                None => info!(configs, "changed the topic defaults"),
            }
            Ok(())
        };
        let change = match topic {
            Some(topic) => Change::topic("AlterConfigs", topic, &configs),
            None => Change::cluster("AlterConfigs", &configs),
        };
        self.audited(change, configure).await
    }

    /// Catches up with the controller. Stale metadata could give the id of a deleted topic with the
    /// same name. A broker that has just started also needs the time to see which brokers are alive.
    async fn catch_up(&self) -> Result<Arc<Cluster>, Error> {
        let cluster = self.session.core.cluster()?;
        cluster.catch_up(self.deadline).await.map(|()| cluster)
    }

    fn find<'m>(
        &self,
        cluster: &Cluster,
        machine: &'m Machine,
        name: &str,
    ) -> Result<&'m Topic, Error> {
        if self.dialect == Dialect::Native {
            // For an internal topic, report "is internal" instead of "unknown topic".
            cluster.find(name, 0, "")?;
        }
        find_topic(machine, name)
    }

    async fn audited<T>(
        &self,
        change: Change,
        call: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        self.session.audited((!self.validate_only).then_some(change), call).await
    }

    /// Proposes a command, unless it is only validated. Also returns the configs of a topic that it
    /// creates or grows.
    async fn apply(
        &self,
        cluster: &Cluster,
        command: &Command,
    ) -> Result<(Outcome, Vec<ScopedConfig>), Error> {
        let (expected, configs) = self.check(cluster, command).await?;
        if self.validate_only {
            return Ok((expected, configs));
        }
        Ok((cluster.propose(command, self.deadline).await?, configs))
    }

    /// Previews a command, and charges its new partitions to the caller's quota. The metadata log
    /// stores rejected commands too, so a client could fill it without the preview.
    async fn check(
        &self,
        cluster: &Cluster,
        command: &Command,
    ) -> Result<(Outcome, Vec<ScopedConfig>), Error> {
        // Take turns and yield, so that a round of changes does not keep this thread from other tasks.
        let _turn = self.turn.acquire().await;
        yield_now().await;
        let machine = cluster.machine();
        machine.admit(command).map_err(rejected)?;
        let (outcome, preview) = machine
            .preview(command, self.session.core.now())
            .map_err(|rejection| cluster.rejected(rejection))?;
        let (Command::CreateTopic { topic, .. }
        | Command::AddPartitions { topic, .. }
        | Command::CreateAssigned { topic, .. }) = command
        else {
            return Ok((outcome, Vec::new()));
        };
        if !self.validate_only {
            let count =
                |machine: &Machine| machine.topic(*topic).map_or(0, |topic| topic.partitions.len());
            let until = self.deadline.min(Instant::now() + limits::QUOTA_WAIT_MAX);
            self.session.wait_for_quota(QuotaKey::CreationRate, until).await?;
            // Charge first: the client could cancel the call after the command was proposed.
            self.session
                .charge(QuotaKey::CreationRate, count(&preview).saturating_sub(count(&machine)));
        }
        Ok((outcome, preview.scoped_configs(ConfigScope::Topic(*topic)).unwrap_or_default()))
    }

    fn creation(
        &self,
        cluster: &Cluster,
        topic: TopicId,
        name: String,
        placement: Placement,
        configs: Vec<(String, String)>,
    ) -> Command {
        let default = self.session.core.config.kafka.default_partitions;
        match placement {
            Placement::Automatic { partitions, replication_factor } => Command::CreateTopic {
                topic,
                name,
                partitions: partitions.or((self.dialect == Dialect::Kafka).then_some(default)),
                replication_factor,
                configs,
                rotation: self.rotation(),
                unreachable: cluster.unsuitable_brokers(replication_factor),
            },
            Placement::Assigned(assignments) => {
                let target = AssignmentTarget::NewTopic { name, configs };
                let unreachable = cluster.dead_brokers();
                Command::CreateAssigned { topic, target, assignments, unreachable }
            }
        }
    }

    fn growth(
        &self,
        cluster: &Cluster,
        name: &str,
        partitions: u32,
        assignments: Option<Vec<Vec<BrokerId>>>,
    ) -> Result<Command, Error> {
        let machine = cluster.machine();
        let found = self.find(cluster, &machine, name)?;
        let (topic, present) = (found.id, found.partitions.len() as u32);
        if partitions <= present && self.dialect == Dialect::Kafka {
            let message = format!(
                "topic {name} already has {present} partition(s), and the count can only be raised"
            );
            return Err(Error::new(ErrorCode::InvalidPartitions, message));
        }
        let Some(assignments) = assignments else {
            let factor = found.partitions.first().map(|first| first.replicas.len() as u32);
            let unreachable = cluster.unsuitable_brokers(factor);
            let rotation = self.rotation();
            return Ok(Command::AddPartitions { topic, partitions, rotation, unreachable });
        };
        let unreachable = cluster.dead_brokers();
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

    async fn propose_deletion(
        &self,
        cluster: &Cluster,
        name: &str,
        topic: TopicId,
    ) -> Result<(), Error> {
        match cluster.propose(&Command::DeleteTopic { topic }, self.deadline).await {
            // An earlier attempt of this call deleted the topic, but its response was lost.
            Err(error) if error.error_code() == Ok(ErrorCode::UnknownTopicOrPartition) => {}
            Err(error) => return Err(error),
            Ok(_) => {}
        }
        info!(topic = name, id = %topic, "deleted a topic");
        Ok(())
    }
}

/// Looks up a live topic that is not internal.
pub fn find_topic<'a>(machine: &'a Machine, name: &str) -> Result<&'a Topic, Error> {
    let found = machine.topic_by_name(name).filter(|topic| !topic.id.is_internal());
    found.ok_or_else(|| unknown_topic(name))
}
