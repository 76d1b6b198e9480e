//! Asks the cluster what a set of changes would destroy, without making them.

use std::time::Duration;

use tidelog_proto::v1;
use tidelog_proto::v1::preview_service_client::PreviewServiceClient;
use tidelog_types::TopicName;
use tidelog_types::acl::Acl;

use crate::cluster::{PreferredBroker, Timeouts, call};
use crate::queue::{Queue, QueueChange, Route, RouteUser};
use crate::{Client, Error};

/// How long the client waits for one broker before it tries the next.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(10);

/// The changes for [`Client::preview`].
#[derive(Clone, Debug, Default)]
pub struct ChangeSet(v1::PreviewChangesRequest);

/// One way in which changes can delete data, lift a guard or suspend a route.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Risk {
    /// What is affected: `topic`, `queue`, `route` or `cluster`.
    pub kind: String,
    /// Its name. For a route, that of its source.
    pub name: String,
    /// The namespace of a queue or a route.
    pub namespace: String,
    /// The resource, the effective values before and after, and the consequence.
    pub message: String,
    /// An estimate of the records that are affected, if they could be counted.
    pub records: Option<u64>,
    /// Whether a tool must ask even in a script, because the change puts stored records at risk.
    pub needs_consent: bool,
}

impl ChangeSet {
    /// Changes the configs of an existing topic. `None` resets a config.
    pub fn topic(
        &mut self,
        topic: &TopicName,
        configs: Vec<(String, Option<String>)>,
    ) -> &mut Self {
        self.0.topics.push(v1::TopicConfigs { topic: topic.to_string(), configs: values(configs) });
        self
    }

    /// Changes the cluster's topic defaults, after all topics.
    pub fn defaults(&mut self, configs: Vec<(String, Option<String>)>) -> &mut Self {
        self.0.defaults.extend(values(configs));
        self
    }

    /// Changes or creates a queue.
    pub fn queue(&mut self, queue: &Queue, change: QueueChange) -> &mut Self {
        self.0.queues.push(v1::ConfigureQueueRequest { queue: queue.wire_name(), ..change.0 });
        self
    }

    /// Adds ACLs.
    pub fn create_acls(&mut self, acls: &[Acl]) -> &mut Self {
        self.0.created_acls.extend(acls.iter().cloned().map(Into::into));
        self
    }

    /// Deletes ACLs.
    pub fn delete_acls(&mut self, acls: &[Acl]) -> &mut Self {
        self.0.deleted_acls.extend(acls.iter().cloned().map(Into::into));
        self
    }

    /// Creates a user.
    pub fn create_user(&mut self, name: &str) -> &mut Self {
        self.0.created_users.push(name.to_owned());
        self
    }

    /// Gives a route to `user`, or to the caller if that is `None`.
    pub fn route_user(&mut self, route: &Route, user: Option<RouteUser>) -> &mut Self {
        self.0.route_users.push(route.change_user(user));
        self
    }

    /// Makes a read-only topic writable, which resumes its retention.
    pub fn make_writable(&mut self, topic: &TopicName) -> &mut Self {
        self.0.writable_topics.push(topic.to_string());
        self
    }

    /// Deletes a user with its ACLs.
    pub fn delete_user(&mut self, name: &str) -> &mut Self {
        self.0.deleted_users.push(name.to_owned());
        self
    }
}

impl Client {
    /// Compares the cluster with the state that `changes` would result in.
    ///
    /// # Errors
    /// If a change is invalid, the client may not describe what it changes, or the brokers are too old.
    pub async fn preview(&self, changes: &ChangeSet) -> Result<Vec<Risk>, Error> {
        let cluster = self.cluster();
        let preferred = PreferredBroker::default();
        let timeouts = Timeouts { per_broker: ATTEMPT_TIMEOUT, total: cluster.request_timeout() };
        let response = call!(
            cluster,
            &preferred,
            timeouts,
            PreviewServiceClient::preview_changes,
            changes.0.clone()
        )
        .await?;
        let risk = |v1::ChangeRisk { kind, name, namespace, message, records, needs_consent }| {
            Risk { kind, name, namespace, message, records, needs_consent }
        };
        Ok(response.risks.into_iter().map(risk).collect())
    }
}

fn values(configs: Vec<(String, Option<String>)>) -> Vec<v1::ConfigValue> {
    configs.into_iter().map(|(name, value)| v1::ConfigValue { name, value }).collect()
}
