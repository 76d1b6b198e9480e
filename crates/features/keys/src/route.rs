//! Finds the partition of a key, and takes a call to that partition's leader.

use std::sync::Arc;
use std::time::Duration;

use tidelog_core::auth::{Operation, Resource};
use tidelog_core::cluster::forward::Rpc;
use tidelog_core::cluster::route::{Policy, Repeat, is_temporary};
use tidelog_core::cluster::{Cluster, unknown_topic};
use tidelog_core::features::Internals;
use tidelog_core::key_placement::confirm_in_background;
use tidelog_core::partition::partition_of;
use tidelog_core::request::admin_deadline;
use tidelog_core::{Error, Session, invalid};
use tidelog_metadata::{KeyConfig, Machine, Topic};
use tidelog_types::{ErrorCode, PartitionId, RaftGroupId, TopicId};
use tokio::time::Instant;

/// The timeout of one repeatable attempt, so that a frozen leader cannot use up the whole deadline.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(4);

/// An authorized call on a topic.
pub(crate) struct Call<'a> {
    pub(crate) session: &'a Session,
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) deadline: Instant,
    machine: Arc<Machine>,
    topic: TopicId,
}

impl<'a> Call<'a> {
    /// Authorizes a call. `is_suitable` says whether the topic has the configs that the call needs. If
    /// not, they may just have been set, so the metadata is refreshed.
    pub(crate) async fn open(
        session: &'a Session,
        operation: Operation,
        topic: &str,
        timeout_ms: u32,
        is_suitable: impl Fn(Option<KeyConfig<'_>>) -> bool,
    ) -> Result<Self, Error> {
        let deadline = admin_deadline(timeout_ms)?;
        session.authorize(operation, Resource::Topic(topic))?;
        let cluster = session.core.cluster()?;
        let id = cluster.find_fresh(topic, 0, "").await?.topic;
        let mut machine = cluster.machine();
        if !is_suitable(machine.topic(id).and_then(|it| it.configs.key_config())) {
            cluster.refresh().await?;
            machine = cluster.machine();
        }
        machine.topic(id).ok_or_else(|| unknown_topic(topic))?;
        Ok(Self { session, cluster, deadline, machine, topic: id })
    }

    /// Authorizes a read of a topic that has an index.
    pub(crate) async fn read(
        session: &'a Session,
        topic: &str,
        timeout_ms: u32,
    ) -> Result<Self, Error> {
        let call =
            Self::open(session, Operation::Read, topic, timeout_ms, |it| it.is_some()).await?;
        if call.config().is_none() {
            return Err(invalid(format!(
                "topic {topic} has no index of its keys: set key.index=true to read by key"
            )));
        }
        confirm_in_background(&session.core, &call.machine, call.topic());
        Ok(call)
    }

    pub(crate) fn topic(&self) -> &Topic {
        self.machine.topic(self.topic).expect("checked when the call was opened")
    }

    pub(crate) fn config(&self) -> Option<KeyConfig<'_>> {
        self.topic().configs.key_config()
    }

    pub(crate) fn is_versioned(&self) -> bool {
        self.topic().configs.is_versioned()
    }

    pub(crate) fn delimiter(&self) -> &str {
        self.config().map_or("", |config| config.delimiter)
    }

    pub(crate) fn partitions(&self) -> impl ExactSizeIterator<Item = RaftGroupId> + use<> {
        let (topic, count) = (self.topic, self.topic().partitions.len() as u32);
        (0..count).map(move |number| RaftGroupId::new(topic, PartitionId(number)))
    }

    /// The partition that a request names, or else that of `key`.
    pub(crate) fn partition(&self, named: Option<u32>, key: &[u8]) -> Result<RaftGroupId, Error> {
        match named {
            Some(number) => self.cluster.find(self.topic().name.as_str(), number, ""),
            None => Ok(RaftGroupId::new(self.topic, partition_of(self.topic(), key))),
        }
    }

    /// Runs `local` if this broker leads the partition. Otherwise it calls `forwarded` with the time
    /// left in milliseconds, and sends that request to the leader. Retries until the deadline.
    pub(crate) async fn at_leader<R: Rpc, F: Future<Output = Result<R::Response, Error>>>(
        &self,
        group: RaftGroupId,
        repeat: Repeat,
        forwarded: impl Fn(u32) -> R,
        local: impl Fn() -> F,
    ) -> Result<R::Response, Error> {
        let policy = Policy {
            repeat,
            attempt_timeout: (repeat != Repeat::Never).then_some(ATTEMPT_TIMEOUT),
            is_transient: &is_temporary,
            no_response: ErrorCode::RequestTimedOut,
        };
        let (forwarded, local) = (&forwarded, &local);
        let call = self.session.leader_call(&self.cluster, group, policy, self.deadline);
        let response = call.run(|attempt| async move {
            match attempt.remote {
                Some(leader) => leader.send_with_timeout(forwarded).await,
                None => local().await,
            }
        });
        response.await
    }
}
