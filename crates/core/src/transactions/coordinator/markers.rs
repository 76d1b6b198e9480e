//! Sends a transaction's markers to the leaders of its participants, and writes them there.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tidelog_metadata::TopicState;
use tidelog_state::group;
use tidelog_state::transaction::Participant;
use tidelog_types::BrokerId;
use tidelog_types::transaction::Marker;
use tokio::time::{Instant, timeout};
use tracing::debug;

use super::wire::markers_request;
use crate::cluster::Cluster;
use crate::partition::{append_marker, led_partition};

/// How long a participant's leader waits for its quorum to write a marker.
const WRITE_TIMEOUT: Duration = Duration::from_secs(1);

/// How long the coordinator waits for that leader, before it looks up the leaders again.
const SEND_TIMEOUT: Duration = Duration::from_millis(1_500);

/// Makes one attempt to get `marker` to each participant. Returns those that may still lack it.
pub(super) async fn send_markers(
    cluster: &Arc<Cluster>,
    marker: Marker,
    participants: Vec<Participant>,
) -> Vec<Participant> {
    let mut by_leader: BTreeMap<Option<BrokerId>, Vec<Participant>> = BTreeMap::new();
    for participant in participants {
        by_leader.entry(leader_of(cluster, &participant)).or_default().push(participant);
    }
    let sends = by_leader.into_iter().map(|(leader, participants)| async move {
        let written = match leader {
            Some(leader) => send_to(cluster, leader, marker, &participants).await,
            None => Vec::new(),
        };
        let mut written = written.into_iter();
        participants.into_iter().filter(move |_| written.next() != Some(true))
    });
    let mut unmarked: Vec<_> = join_all(sends).await.into_iter().flatten().collect();
    // A deleted topic needs no marker. Catch up first, or a new topic would look deleted.
    if unmarked.iter().any(|it| is_deleted(cluster, it))
        && cluster.catch_up(Instant::now() + SEND_TIMEOUT).await.is_ok()
    {
        unmarked.retain(|it| !is_deleted(cluster, it));
    }
    unmarked
}

/// Writes `marker` to participants that this broker leads, and returns whether each now has it.
pub(crate) async fn write_markers(
    cluster: &Arc<Cluster>,
    marker: Marker,
    participants: &[Participant],
) -> Vec<bool> {
    let writes = participants.iter().map(|participant| async move {
        matches!(timeout(WRITE_TIMEOUT, write(cluster, marker, participant)).await, Ok(Some(())))
    });
    join_all(writes).await
}

async fn write(cluster: &Arc<Cluster>, marker: Marker, participant: &Participant) -> Option<()> {
    match participant {
        Participant::Partition(partition) => {
            append_marker(cluster, &led_partition(cluster, *partition).ok()?, marker).await.ok()
        }
        Participant::Group(name) => {
            let led = cluster.led_coordinator(cluster.coordinator_of(name)?)?;
            let command = group::Command::EndTransaction { group: name.clone(), marker };
            led.coordinator.propose(&command).await.ok().map(drop)
        }
    }
}

async fn send_to(
    cluster: &Arc<Cluster>,
    leader: BrokerId,
    marker: Marker,
    participants: &[Participant],
) -> Vec<bool> {
    if leader == cluster.me.broker {
        return write_markers(cluster, marker, participants).await;
    }
    match cluster.forward(leader, &markers_request(marker, participants), SEND_TIMEOUT).await {
        Ok(response) => response.written,
        Err(err) => {
            debug!(broker = %leader, %err, "cannot send transaction markers");
            Vec::new()
        }
    }
}

fn leader_of(cluster: &Cluster, participant: &Participant) -> Option<BrokerId> {
    let raft_group = match participant {
        Participant::Partition(partition) => *partition,
        Participant::Group(name) => cluster.coordinator_of(name)?,
    };
    cluster.leader_of(raft_group).map(|(leader, _)| leader.broker)
}

fn is_deleted(cluster: &Cluster, participant: &Participant) -> bool {
    let Participant::Partition(partition) = participant else { return false };
    cluster.machine().topic(partition.topic).is_none_or(|topic| topic.state != TopicState::Live)
}
