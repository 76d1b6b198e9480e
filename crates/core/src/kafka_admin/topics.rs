//! The topic calls of Kafka's admin API. [`TopicChanges`] does the work.

use std::sync::Arc;

use tidelog_metadata::{Machine, Partition, ScopedConfig};
use tidelog_types::sync::MutexExt;
use tidelog_types::{BrokerId, ErrorCode, TopicId};
use tokio::time::timeout_at;

use super::{Admin, Response};
use crate::security::call_limits::Class;
use crate::topics::changes::{ConfigChanges, Dialect, Placement, TopicChanges, TopicInfo};
use crate::{Error, GaugeGuard};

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
            let (changes, _permit) = self.begin()?;
            let configs = configs.into_iter().map(|(key, value)| (key, Some(value))).collect();
            changes.create(name, placement, configs).await
        })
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
            let (changes, _permit) = self.begin()?;
            changes.add_partitions(name, partitions, assignments).await
        })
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
            let (changes, _permit) = self.begin()?;
            changes.delete(name).await
        })
    }

    /// Deletes the topic with this id, and returns its name.
    #[inline(never)]
    pub fn delete_topic_by_id(&self, id: TopicId) -> Response<'_, String> {
        Box::pin(async move {
            let (changes, _permit) = self.begin()?;
            changes.delete_by_id(id).await
        })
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
            let (changes, _permit) = self.begin()?;
            changes.configure(topic, edit).await
        })
    }

    /// Counts the request against the limit of concurrent admin calls, once for all its running
    /// changes.
    fn begin(&self) -> Result<(TopicChanges<'_>, Arc<GaugeGuard>), Error> {
        self.remaining_ms()?;
        let Self { ref session, deadline, validate_only, ref turn, .. } = *self;
        let mut call = self.call.locked();
        let permit = match call.upgrade() {
            Some(permit) => permit,
            None => Arc::new(session.admit(Class::Admin)?),
        };
        *call = Arc::downgrade(&permit);
        let dialect = Dialect::Kafka;
        Ok((TopicChanges { session, dialect, deadline, validate_only, turn }, permit))
    }
}
