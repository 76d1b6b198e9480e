//! The gRPC calls that change topics and the cluster-wide topic defaults.

use tidelog_proto::v1::create_topics_result::Result as Created;
use tidelog_proto::v1::{
    AlterConfigsRequest, AlterConfigsResponse, AlterConfigsResult, AlterTopicDefaultsRequest,
    AlterTopicDefaultsResponse, ConfigEntry, ConfigValue, CreatePartitionsRequest,
    CreatePartitionsResponse, CreatePartitionsResult, CreateTopicsRequest, CreateTopicsResponse,
    CreateTopicsResult, CreatedTopic, DeleteTopicsRequest, DeleteTopicsResponse,
    DeleteTopicsResult, DescribeTopicDefaultsRequest, DescribeTopicDefaultsResponse, NewTopic,
};
use tidelog_state::metadata::ConfigScope;
use tidelog_types::failpoint;

use super::changes::{ConfigChanges, Dialect, Placement, TopicChanges, TopicInfo};
use crate::auth::{Operation, Resource};
use crate::cluster::view::describe_configs;
use crate::request::{admin_deadline, at_most};
use crate::{Error, Session, limits};

impl Session {
    pub(crate) async fn handle_create_topics(
        &self,
        request: CreateTopicsRequest,
    ) -> Result<CreateTopicsResponse, Error> {
        let changes =
            self.topic_changes(request.topics.len(), request.timeout_ms, request.validate_only)?;
        let mut results = Vec::new();
        for topic in request.topics {
            let result = create(changes, topic).await.map_or_else(Created::Error, Created::Created);
            results.push(CreateTopicsResult { result: Some(result) });
        }
        failpoint!("answer", "create", Before);
        Ok(CreateTopicsResponse { results })
    }

    pub(crate) async fn handle_create_partitions(
        &self,
        request: CreatePartitionsRequest,
    ) -> Result<CreatePartitionsResponse, Error> {
        let changes =
            self.topic_changes(request.topics.len(), request.timeout_ms, request.validate_only)?;
        let mut results = Vec::new();
        for new in &request.topics {
            let error = changes.add_partitions(&new.topic, new.partitions, None).await.err();
            results.push(CreatePartitionsResult { error });
        }
        Ok(CreatePartitionsResponse { results })
    }

    pub(crate) async fn handle_delete_topics(
        &self,
        request: DeleteTopicsRequest,
    ) -> Result<DeleteTopicsResponse, Error> {
        let changes = self.topic_changes(request.topics.len(), request.timeout_ms, false)?;
        let mut results = Vec::new();
        for topic in &request.topics {
            results.push(DeleteTopicsResult { error: changes.delete(topic).await.err() });
        }
        Ok(DeleteTopicsResponse { results })
    }

    pub(crate) async fn handle_alter_configs(
        &self,
        request: AlterConfigsRequest,
    ) -> Result<AlterConfigsResponse, Error> {
        let changes =
            self.topic_changes(request.topics.len(), request.timeout_ms, request.validate_only)?;
        let mut results = Vec::new();
        for topic in request.topics {
            let altered = changes.configure(Some(&topic.topic), |_| Ok(pairs(topic.configs)));
            results.push(AlterConfigsResult { error: altered.await.err() });
        }
        Ok(AlterConfigsResponse { results })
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
        let changes = self.topic_changes(0, request.timeout_ms, request.validate_only)?;
        changes.configure(None, |_| Ok(pairs(request.configs))).await?;
        Ok(AlterTopicDefaultsResponse { configs: self.topic_defaults()? })
    }

    /// Checks what applies to a whole request for `topics` topics.
    fn topic_changes(
        &self,
        topics: usize,
        timeout_ms: u32,
        validate_only: bool,
    ) -> Result<TopicChanges<'_>, Error> {
        at_most(topics, limits::ADMIN_TOPICS_MAX, "topics")?;
        let deadline = admin_deadline(timeout_ms)?;
        // A broker without a cluster fails the whole request, so that the client tries another.
        self.core.cluster()?;
        Ok(TopicChanges { session: self, dialect: Dialect::Native, deadline, validate_only })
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
