//! Changes a topic's replication factor, and reads or changes the cluster-wide topic defaults.
//!
//! These calls use metadata commands that every broker version understands, so they work at any
//! feature level.

use tidelog_proto::v1::{
    AlterTopicDefaultsRequest, AlterTopicDefaultsResponse, ConfigEntry,
    DescribeTopicDefaultsRequest, DescribeTopicDefaultsResponse, Error,
};
use tidelog_state::metadata::{Command, ConfigScope};
use tracing::info;

use super::{config_changes, format_changes};
use crate::Session;
use crate::auth::{Operation, Resource};
use crate::cluster::view::describe_configs;
use crate::cluster::{Cluster, rejected};
use crate::request::admin_deadline;

impl Session {
    pub(crate) async fn handle_describe_topic_defaults(
        &self,
        _: DescribeTopicDefaultsRequest,
    ) -> Result<DescribeTopicDefaultsResponse, Error> {
        self.authorize(Operation::DescribeConfigs, Resource::Cluster)?;
        Ok(DescribeTopicDefaultsResponse { configs: topic_defaults(&*self.core.cluster()?) })
    }

    pub(crate) async fn handle_alter_topic_defaults(
        &self,
        request: AlterTopicDefaultsRequest,
    ) -> Result<AlterTopicDefaultsResponse, Error> {
        self.authorize(Operation::AlterConfigs, Resource::Cluster)?;
        let deadline = admin_deadline(request.timeout_ms)?;
        let cluster = self.core.cluster()?;
        cluster.catch_up(deadline).await?;
        let changes = config_changes(request.configs);
        let configs = format_changes(&changes);
        let command = Command::SetConfigs { scope: ConfigScope::Cluster, changes };
        let machine = cluster.machine();
        machine.admit(&command).map_err(rejected)?;
        if request.validate_only {
            self.rehearse(&machine, &command)?;
        } else {
            cluster.propose(&command, deadline).await?;
            info!(configs, "changed the topic defaults");
        }
        Ok(AlterTopicDefaultsResponse { configs: topic_defaults(&cluster) })
    }
}

fn topic_defaults(cluster: &Cluster) -> Vec<ConfigEntry> {
    describe_configs(&cluster.machine(), ConfigScope::Cluster)
}
