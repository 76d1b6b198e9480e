//! Finds the other readers of the topics that were created for queues, and has the metadata share those
//! topics. A shared topic has the default retention, and outlives its queue.
//!
//! - A **consumer group** shares a topic with its first subscription or commit. A sweep of all groups
//!   finds those that are older than the queue's import or the upgrade, and repeats a failed attempt.
//! - A **consumer without a group** shares it if its connection is still open a few seconds after a
//!   read. So printing a topic or exporting a small one changes nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use tidelog_metadata::{Command, Machine, QueueChange};
use tidelog_raft::Coordinator;
use tidelog_types::sync::MutexExt;
use tidelog_types::{CollectTree, TopicId};
use tokio::task::consume_budget;
use tokio::time::Instant;
use tracing::{debug, info};

use crate::clients::Connection;
use crate::cluster::Cluster;
use crate::{Core, Session, limits};

/// How long a connection must stay open after a read.
const READER_AGE_MIN: Duration = Duration::from_secs(2);

/// How often the connections are checked, and after how many of those checks all groups are.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const CHECKS_PER_SWEEP: u64 = 10;

/// How long a group's request waits for the metadata. Commits must work while that has no quorum.
const GROUP_TIMEOUT: Duration = Duration::from_millis(500);

/// The most topics in one command.
const TOPICS_PER_COMMAND_MAX: usize = 1_000;

/// The clients that show or copy a topic without consuming it.
const OBSERVERS: [&str; 2] = ["console", "tidelog-mirror"];

/// For each private topic, the first open connection that has read it, and when.
#[derive(Debug, Default)]
pub(crate) struct Readers(Mutex<BTreeMap<TopicId, (Weak<Connection>, Instant)>>);

impl Readers {
    /// Removes the topics whose reader has left or has stayed long enough, and returns the latter.
    fn take_lasting(&self) -> BTreeSet<TopicId> {
        let mut readers = self.0.locked();
        readers.retain(|_, (connection, _)| connection.strong_count() > 0);
        let lasting = readers.extract_if(.., |_, (_, since)| since.elapsed() >= READER_AGE_MIN);
        lasting.map(|(topic, _)| topic).collect_tree()
    }
}

/// Notes that a client reads `topic`.
pub(crate) fn note_read(session: &Session, machine: &Machine, topic: TopicId) {
    if machine.is_private_to_queue(topic)
        && !session.is_broker()
        && !OBSERVERS.contains(&&*session.caller().client_id)
        && let Some(connection) = session.connection()
    {
        let mut readers = session.core.queue_readers.0.locked();
        if readers.get(&topic).is_none_or(|(known, _)| known.strong_count() == 0) {
            readers.insert(topic, (Arc::downgrade(connection), Instant::now()));
        }
    }
}

/// Shares the private topics of a group that has just changed.
pub(crate) async fn note_group(cluster: &Cluster, coordinator: &Coordinator, group: &str) {
    let machine = cluster.machine();
    if machine.queues().is_empty() {
        return;
    }
    let Some(group) = coordinator.group(group) else { return };
    let topics = Vec::from_iter(group.topic_ids().filter(|id| machine.is_private_to_queue(*id)));
    if !topics.is_empty() {
        Box::pin(share(cluster, &topics, GROUP_TIMEOUT)).await;
    }
}

/// Shares the topics of lasting readers, and of the groups that this broker coordinates. Never completes.
pub(crate) async fn share_read_topics(core: Arc<Core>, cluster: Arc<Cluster>) {
    let mut topics = BTreeSet::new();
    for check in (0..CHECKS_PER_SWEEP).cycle() {
        cluster.node.ticker().tick(CHECK_INTERVAL).await;
        topics.append(&mut core.queue_readers.take_lasting());
        let machine = cluster.machine();
        if check == 0 && !machine.queues().is_empty() {
            for led in cluster.led_coordinators() {
                for (_, group) in led.coordinator.groups() {
                    topics.extend(group.topic_ids().filter(|id| machine.is_private_to_queue(*id)));
                    // Heartbeats run on the same thread.
                    consume_budget().await;
                }
            }
        }
        // A topic stays in the set until the metadata shows that it is shared.
        topics.retain(|id| machine.is_private_to_queue(*id));
        share(&cluster, &Vec::from_iter(topics.clone()), limits::ADMIN_TIMEOUT_DEFAULT).await;
    }
}

async fn share(cluster: &Cluster, topics: &[TopicId], timeout: Duration) {
    let deadline = Instant::now() + timeout;
    for topics in topics.chunks(TOPICS_PER_COMMAND_MAX) {
        let command = Command::ChangeQueues { change: QueueChange::ShareTopics(topics.to_vec()) };
        if let Err(err) = cluster.propose(&command, deadline).await {
            return debug!(%err, "cannot record that a queue's topic has another reader");
        }
        let machine = cluster.machine();
        for topic in topics.iter().filter_map(|id| machine.topic(*id)) {
            info!(topic = %topic.name, "a queue's topic has another reader, and will outlive the queue");
        }
    }
}
