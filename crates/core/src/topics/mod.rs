//! Creates, deletes and configures topics, and adds partitions to them.

mod defaults;
pub(crate) mod metadata;
mod trim;

use tidelog_proto::v1::create_topics_result::Result as Created;
use tidelog_proto::v1::{
    AlterConfigsRequest, AlterConfigsResponse, AlterConfigsResult, ConfigValue,
    CreatePartitionsRequest, CreatePartitionsResponse, CreatePartitionsResult, CreateTopicsRequest,
    CreateTopicsResponse, CreateTopicsResult, CreatedTopic, DeleteTopicsRequest,
    DeleteTopicsResponse, DeleteTopicsResult, Error, NewPartitions, NewTopic, TopicConfigs,
};
use tidelog_state::metadata::{Command, ConfigChange, ConfigScope, Machine, Outcome};
use tidelog_types::user::QuotaKey;
use tidelog_types::{ErrorCode, TopicId, failpoint};
use tokio::time::Instant;
use tracing::info;

use crate::auth::{Operation, Resource};
use crate::cluster::{Cluster, rejected, unexpected};
use crate::request::{admin_deadline, at_most, invalid};
use crate::{Session, limits};

impl Session {
    pub(crate) async fn handle_create_topics(
        &self,
        request: CreateTopicsRequest,
    ) -> Result<CreateTopicsResponse, Error> {
        at_most(request.topics.len(), limits::ADMIN_TOPICS_MAX, "topics")?;
        let deadline = admin_deadline(request.timeout_ms)?;
        let cluster = self.core.cluster()?;
        let mut results = Vec::with_capacity(request.topics.len());
        for topic in request.topics {
            let created = self.create_topic(&cluster, topic, request.validate_only, deadline);
            let result = created.await.map_or_else(Created::Error, Created::Created);
            results.push(CreateTopicsResult { result: Some(result) });
        }
        failpoint!("answer", "create", Before);
        Ok(CreateTopicsResponse { results })
    }

    async fn create_topic(
        &self,
        cluster: &Cluster,
        new: NewTopic,
        validate_only: bool,
        deadline: Instant,
    ) -> Result<CreatedTopic, Error> {
        self.authorize(Operation::Create, Resource::Topic(&new.name))?;
        let name = new.name.clone();
        // Catch up with the controller first. If this broker has just started, the wait also gives
        // the other brokers time to connect to it. Otherwise `dead_brokers` could list live
        // brokers, and they would get no replicas of the new topic.
        cluster.catch_up(deadline).await?;
        let configs = format_changes(&config_changes(new.configs.clone()));
        let command = self.create_command(cluster, new)?;
        cluster.machine().admit(&command).map_err(rejected)?;
        if validate_only {
            let outcome = self.rehearse(&cluster.machine(), &command)?;
            return created(outcome).map(|topic| CreatedTopic { id: String::new(), ..topic });
        }
        let topic = created(self.propose_partitions(cluster, &command, deadline).await?)?;
        let CreatedTopic { id, partitions, replication_factor } = &topic;
        info!(topic = name, id, partitions, replication_factor, configs, "created a topic");
        Ok(topic)
    }

    fn create_command(&self, cluster: &Cluster, new: NewTopic) -> Result<Command, Error> {
        let config = |config: ConfigValue| match config.value {
            Some(value) => Ok((config.name, value)),
            None => Err(invalid(format!("config {} of a new topic has no value", config.name))),
        };
        Ok(Command::CreateTopic {
            topic: TopicId(self.core.env.random_uuid().as_u128()),
            name: new.name,
            partitions: (new.partitions > 0).then_some(new.partitions),
            replication_factor: (new.replication_factor > 0).then_some(new.replication_factor),
            configs: new.configs.into_iter().map(config).collect::<Result<_, _>>()?,
            rotation: (self.core.env.node.entropy)() as u32,
            unreachable: cluster.dead_brokers(),
        })
    }

    /// Proposes a command that creates partitions, within the caller's quota.
    pub(crate) async fn propose_partitions(
        &self,
        cluster: &Cluster,
        command: &Command,
        deadline: Instant,
    ) -> Result<Outcome, Error> {
        if self.has_quota(QuotaKey::CreationRate) {
            let until = deadline.min(Instant::now() + limits::QUOTA_WAIT_MAX);
            self.wait_for_quota(QuotaKey::CreationRate, until).await?;
            // Charge first: the client could cancel the call after the command was proposed.
            self.charge(QuotaKey::CreationRate, self.new_partitions(&cluster.machine(), command));
        }
        cluster.propose(command, deadline).await
    }

    /// The number of partitions that `command` would create.
    fn new_partitions(&self, machine: &Machine, command: &Command) -> usize {
        let (Command::CreateTopic { topic, .. }
        | Command::AddPartitions { topic, .. }
        | Command::CreateAssigned { topic, .. }) = command
        else {
            unreachable!("the command creates partitions");
        };
        let count = |machine: &Machine| machine.topic(*topic).map_or(0, |it| it.partitions.len());
        let preview = machine.preview(command, self.core.now());
        preview.map_or(0, |(_, after)| count(&after).saturating_sub(count(machine)))
    }

    /// Applies the command to a copy of the metadata state machine and returns its outcome.
    pub(crate) fn rehearse(&self, machine: &Machine, command: &Command) -> Result<Outcome, Error> {
        let outcome = machine.dry_run(command, self.core.now());
        outcome.map_err(rejected)
    }

    pub(crate) async fn handle_create_partitions(
        &self,
        request: CreatePartitionsRequest,
    ) -> Result<CreatePartitionsResponse, Error> {
        at_most(request.topics.len(), limits::ADMIN_TOPICS_MAX, "topics")?;
        let deadline = admin_deadline(request.timeout_ms)?;
        let cluster = self.core.cluster()?;
        let mut results = Vec::with_capacity(request.topics.len());
        for new in &request.topics {
            let added = self.add_partitions(&cluster, new, request.validate_only, deadline);
            results.push(CreatePartitionsResult { error: added.await.err() });
        }
        Ok(CreatePartitionsResponse { results })
    }

    async fn add_partitions(
        &self,
        cluster: &Cluster,
        new: &NewPartitions,
        validate_only: bool,
        deadline: Instant,
    ) -> Result<(), Error> {
        self.authorize(Operation::Alter, Resource::Topic(&new.topic))?;
        cluster.catch_up(deadline).await?;
        let topic = cluster.find_fresh(&new.topic, 0, "").await?.topic;
        let command = Command::AddPartitions {
            topic,
            partitions: new.partitions,
            rotation: (self.core.env.node.entropy)() as u32,
            unreachable: cluster.dead_brokers(),
        };
        cluster.machine().admit(&command).map_err(rejected)?;
        if validate_only {
            return self.rehearse(&cluster.machine(), &command).map(|_| ());
        }
        self.propose_partitions(cluster, &command, deadline).await?;
        info!(topic = new.topic, partitions = new.partitions, "added partitions to a topic");
        Ok(())
    }

    pub(crate) async fn handle_delete_topics(
        &self,
        request: DeleteTopicsRequest,
    ) -> Result<DeleteTopicsResponse, Error> {
        at_most(request.topics.len(), limits::ADMIN_TOPICS_MAX, "topics")?;
        let deadline = admin_deadline(request.timeout_ms)?;
        let cluster = self.core.cluster()?;
        let mut results = Vec::with_capacity(request.topics.len());
        for topic in &request.topics {
            let error = self.delete_topic(&cluster, topic, deadline).await.err();
            results.push(DeleteTopicsResult { error });
        }
        Ok(DeleteTopicsResponse { results })
    }

    async fn delete_topic(
        &self,
        cluster: &Cluster,
        name: &str,
        deadline: Instant,
    ) -> Result<(), Error> {
        self.authorize(Operation::Delete, Resource::Topic(name))?;
        // Catch up with the controller first. If the topic was deleted and re-created, stale
        // metadata would give the id of the old topic.
        cluster.catch_up(deadline).await?;
        let topic = cluster.find_fresh(name, 0, "").await?.topic;
        propose_deletion(cluster, name, topic, deadline).await
    }

    pub(crate) async fn handle_alter_configs(
        &self,
        request: AlterConfigsRequest,
    ) -> Result<AlterConfigsResponse, Error> {
        at_most(request.topics.len(), limits::ADMIN_TOPICS_MAX, "topics")?;
        let deadline = admin_deadline(request.timeout_ms)?;
        let cluster = self.core.cluster()?;
        let mut results = Vec::with_capacity(request.topics.len());
        for topic in request.topics {
            let altered =
                self.alter_topic_configs(&cluster, topic, request.validate_only, deadline);
            results.push(AlterConfigsResult { error: altered.await.err() });
        }
        Ok(AlterConfigsResponse { results })
    }

    async fn alter_topic_configs(
        &self,
        cluster: &Cluster,
        requested: TopicConfigs,
        validate_only: bool,
        deadline: Instant,
    ) -> Result<(), Error> {
        self.authorize(Operation::AlterConfigs, Resource::Topic(&requested.topic))?;
        cluster.catch_up(deadline).await?;
        let topic = cluster.find_fresh(&requested.topic, 0, "").await?.topic;
        let changes = config_changes(requested.configs);
        let configs = format_changes(&changes);
        let command = Command::SetConfigs { scope: ConfigScope::Topic(topic), changes };
        cluster.machine().admit(&command).map_err(rejected)?;
        if validate_only {
            return self.rehearse(&cluster.machine(), &command).map(|_| ());
        }
        cluster.propose(&command, deadline).await?;
        info!(topic = requested.topic, configs, "changed topic configs");
        Ok(())
    }
}

/// Asks the controller to delete a topic. The caller must already have looked the topic up and
/// authorized the client.
pub(crate) async fn propose_deletion(
    cluster: &Cluster,
    name: &str,
    topic: TopicId,
    deadline: Instant,
) -> Result<(), Error> {
    match cluster.propose(&Command::DeleteTopic { topic }, deadline).await {
        // An earlier attempt of this call deleted the topic, but its response was lost.
        Err(error) if error.error_code() == Ok(ErrorCode::UnknownTopicOrPartition) => {}
        Err(error) => return Err(error),
        Ok(_) => {}
    }
    info!(topic = name, id = %topic, "deleted a topic");
    Ok(())
}

/// Converts the config changes of a request.
pub(crate) fn config_changes(configs: Vec<ConfigValue>) -> Vec<ConfigChange> {
    let change = |config: ConfigValue| ConfigChange { key: config.name, value: config.value };
    configs.into_iter().map(change).collect()
}

/// Formats config changes for the log, as in `retention.ms=1000 segment.ms=(unset)`.
pub(crate) fn format_changes(changes: &[ConfigChange]) -> String {
    let format = |ConfigChange { key, value }: &ConfigChange| {
        format!("{key}={}", value.as_deref().unwrap_or("(unset)"))
    };
    changes.iter().map(format).collect::<Vec<_>>().join(" ")
}

fn created(outcome: Outcome) -> Result<CreatedTopic, Error> {
    match outcome {
        Outcome::TopicCreated { topic, partitions, replication_factor } => {
            Ok(CreatedTopic { id: topic.to_string(), partitions, replication_factor })
        }
        other => Err(unexpected(&other)),
    }
}
