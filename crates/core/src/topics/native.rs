//! The gRPC calls that change topics and the cluster-wide topic defaults.

use tidelog_metadata::ConfigScope;
use tidelog_proto::v1::create_topics_result::Result as Created;
use tidelog_proto::v1::{
    AlterConfigsRequest, AlterConfigsResponse, AlterConfigsResult, AlterTopicDefaultsRequest,
    AlterTopicDefaultsResponse, ConfigEntry, ConfigValue, CreatePartitionsRequest,
    CreatePartitionsResponse, CreatePartitionsResult, CreateTopicsRequest, CreateTopicsResponse,
    CreateTopicsResult, CreatedTopic, DeleteTopicsRequest, DeleteTopicsResponse,
    DeleteTopicsResult, DescribeTopicDefaultsRequest, DescribeTopicDefaultsResponse, NewTopic,
};
use tidelog_types::failpoint;
use tokio::sync::Semaphore;

use super::changes::{ConfigChanges, Dialect, Placement, TopicChanges, TopicInfo};
use super::rounds::{Target, in_rounds};
use crate::auth::{Operation, Resource};
use crate::cluster::view::describe_configs;
use crate::request::{admin_deadline, at_most};
use crate::{Error, Session, limits};

impl Session {
    pub(crate) async fn handle_create_topics(
        &self,
        request: CreateTopicsRequest,
    ) -> Result<CreateTopicsResponse, Error> {
        let turn = Semaphore::new(1);
        let changes = self.topic_changes(
            request.topics.len(),
            request.timeout_ms,
            request.validate_only,
            &turn,
        )?;
        let mut creations = Vec::new();
        for topic in request.topics {
            creations.push((Target::Topic(topic.name.clone()), async move {
                let result =
                    create(changes, topic).await.map_or_else(Created::Error, Created::Created);
                CreateTopicsResult { result: Some(result) }
            }));
        }
        let results = in_rounds(creations).await;
        failpoint!("answer", "create", Before);
        Ok(CreateTopicsResponse { results })
    }

    pub(crate) async fn handle_create_partitions(
        &self,
        request: CreatePartitionsRequest,
    ) -> Result<CreatePartitionsResponse, Error> {
        let turn = Semaphore::new(1);
        let changes = self.topic_changes(
            request.topics.len(),
            request.timeout_ms,
            request.validate_only,
            &turn,
        )?;
        let mut additions = Vec::new();
        for new in request.topics {
            additions.push((Target::Topic(new.topic.clone()), async move {
                let error = changes.add_partitions(&new.topic, new.partitions, None).await.err();
                CreatePartitionsResult { error }
            }));
        }
        Ok(CreatePartitionsResponse { results: in_rounds(additions).await })
    }

    pub(crate) async fn handle_delete_topics(
        &self,
        request: DeleteTopicsRequest,
    ) -> Result<DeleteTopicsResponse, Error> {
        let turn = Semaphore::new(1);
        let changes = self.topic_changes(request.topics.len(), request.timeout_ms, false, &turn)?;
        let mut deletions = Vec::new();
        for topic in request.topics {
            deletions.push((Target::Topic(topic.clone()), async move {
                DeleteTopicsResult { error: changes.delete(&topic).await.err() }
            }));
        }
        Ok(DeleteTopicsResponse { results: in_rounds(deletions).await })
    }

    pub(crate) async fn handle_alter_configs(
        &self,
        request: AlterConfigsRequest,
    ) -> Result<AlterConfigsResponse, Error> {
        let turn = Semaphore::new(1);
        let changes = self.topic_changes(
            request.topics.len(),
            request.timeout_ms,
            request.validate_only,
            &turn,
        )?;
        let mut edits = Vec::new();
        for topic in request.topics {
            edits.push((Target::Topic(topic.topic.clone()), async move {
                let altered = changes.configure(Some(&topic.topic), |_| Ok(pairs(topic.configs)));
                AlterConfigsResult { error: altered.await.err() }
            }));
        }
        Ok(AlterConfigsResponse { results: in_rounds(edits).await })
    }

    pub(crate) async fn handle_describe_topic_defaults(
        &self,
        _: DescribeTopicDefaultsRequest,
    ) -> Result<DescribeTopicDefaultsResponse, Error> {
        self.authorize(Operation::DescribeConfigs, Resource::Cluster)?;
        Ok(DescribeTopicDefaultsResponse { configs: self.topic_defaults()? })
    }

    pub(crate) async fn handle_alter_topic_defaults(
        &self,
        request: AlterTopicDefaultsRequest,
    ) -> Result<AlterTopicDefaultsResponse, Error> {
        let turn = Semaphore::new(1);
        let changes = self.topic_changes(0, request.timeout_ms, request.validate_only, &turn)?;
        changes.configure(None, |_| Ok(pairs(request.configs))).await?;
        Ok(AlterTopicDefaultsResponse { configs: self.topic_defaults()? })
    }

    /// Checks what applies to a whole request for `topics` topics.
    fn topic_changes<'a>(
        &'a self,
        topics: usize,
        timeout_ms: u32,
        validate_only: bool,
        turn: &'a Semaphore,
    ) -> Result<TopicChanges<'a>, Error> {
        at_most(topics, limits::ADMIN_TOPICS_MAX, "topics")?;
        let deadline = admin_deadline(timeout_ms)?;
        // A broker without a cluster fails the whole request, so that the client tries another.
        self.core.cluster()?;
        Ok(TopicChanges { session: self, dialect: Dialect::Native, deadline, validate_only, turn })
    }

    fn topic_defaults(&self) -> Result<Vec<ConfigEntry>, Error> {
        Ok(describe_configs(&self.core.cluster()?.machine(), ConfigScope::Cluster))
    }
}

async fn create(changes: TopicChanges<'_>, new: NewTopic) -> Result<CreatedTopic, Error> {
    let placement = Placement::Automatic {
        partitions: Some(new.partitions).filter(|count| *count > 0),
        replication_factor: Some(new.replication_factor).filter(|factor| *factor > 0),
    };
    let TopicInfo { id, partitions, replication_factor, .. } =
        changes.create(&new.name, placement, pairs(new.configs)).await?;
    let id = id.map(|id| id.to_string()).unwrap_or_default();
    Ok(CreatedTopic { id, partitions, replication_factor })
}

fn pairs(configs: Vec<ConfigValue>) -> ConfigChanges {
    configs.into_iter().map(|config| (config.name, config.value)).collect()
}
