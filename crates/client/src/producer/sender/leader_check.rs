//! Detects that an unresponsive leader has failed or was replaced, without waiting for a timeout.

use std::sync::Arc;
use std::time::Duration;

use tidelog_proto::v1::DescribeClusterRequest;
use tidelog_types::TopicPartition;
use tokio::time::Instant;

use super::Sender;
use crate::Error;
use crate::cluster::metadata_client;
use crate::producer::Core;
use crate::producer::prepare::Session;

/// If the leader has not responded for this long, ask the other brokers whether it was replaced.
pub(super) const LEADER_CHECK_DELAY: Duration = Duration::from_millis(400);
/// How often the producer asks again whether an unresponsive leader was replaced. A longer interval
/// delays the failover to a new leader.
const LEADER_CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// Replaces `LEADER_CHECK_DELAY` while the broker responds for other partitions. It is then most
/// likely just busy, and checks from all its partitions would add to its load.
const BUSY_LEADER_CHECK_DELAY: Duration = Duration::from_secs(3);
/// If a broker has not responded for any partition for this long, also probe whether it is alive.
const PROBE_DELAY: Duration = Duration::from_millis(1_500);
/// The timeout of the liveness probe.
const PROBE_TIMEOUT: Duration = Duration::from_millis(500);

/// The result of checking an unresponsive leader.
pub(super) enum LeaderStatus {
    /// There is no sign that the leader has failed or was replaced. It may just be slow.
    Alive,
    /// Another broker has become the leader.
    Moved,
    /// The leader's broker failed the liveness probe.
    Dead(Error),
}

impl Sender {
    /// If the leader's response to a batch is overdue, starts checking whether the leader has
    /// failed or was replaced.
    pub(super) fn check_leader(&mut self) {
        let now = Instant::now();
        if self.leader_check.is_some() || now < self.next_check || !self.window.has_in_flight() {
            return;
        }
        let Some(session) = self.session.clone() else { return };
        let heard = self.last_response.max(session.link.last_response());
        let due = (heard + LEADER_CHECK_DELAY).min(self.last_response + BUSY_LEADER_CHECK_DELAY);
        if now < due {
            self.next_check = due;
            return;
        }
        let is_silent = now >= heard + PROBE_DELAY;
        let is_slow = is_silent || now >= self.last_response + BUSY_LEADER_CHECK_DELAY;
        self.next_check = now + if is_slow { LEADER_CHECK_DELAY } else { LEADER_CHECK_INTERVAL };
        let probe = is_silent
            && !session.link.channel.is_uploading()
            && session.link.claim_probe(LEADER_CHECK_DELAY);
        self.leader_check =
            Some(Box::pin(check_leader(Arc::clone(&self.core), self.name.clone(), session, probe)));
    }

    pub(super) fn on_leader_status(&mut self, status: LeaderStatus) {
        let (Some(session), true) = (&self.session, self.window.has_in_flight()) else { return };
        match status {
            LeaderStatus::Alive => {}
            LeaderStatus::Moved => {
                let error =
                    Error::unavailable(session.link.address(), "it is no longer the leader");
                self.on_stream_failure(error);
            }
            LeaderStatus::Dead(error) => {
                // Closing the shared produce stream also notifies the other partitions that this
                // broker leads.
                session.link.channel.give_up();
                session.link.fail(error.clone());
                self.on_stream_failure(error);
            }
        }
    }
}

/// Asks the other brokers whether the partition has a new leader. If `probe` is set, also sends a
/// request to the current leader's broker to check that it is alive.
async fn check_leader(
    core: Arc<Core>,
    name: TopicPartition,
    session: Session,
    probe: bool,
) -> LeaderStatus {
    let address = session.link.address();
    let others = core.cluster.refresh(&name.topic, Some(address));
    let liveness = async {
        if !probe {
            return None;
        }
        let call = |channel| async move {
            metadata_client(channel).describe_cluster(DescribeClusterRequest {}).await
        };
        let asked = core.cluster.attempt(address, PROBE_TIMEOUT, call).await;
        // An error response still proves that the broker is alive.
        asked.err().filter(|error| !matches!(error, Error::Refused(_)))
    };
    // Ignore a failed refresh, and decide from whatever the cache now has.
    let (_, liveness) = tokio::join!(others, liveness);
    let leader = core.cluster.metadata().leader(&name.topic, name.partition);
    match (leader, liveness) {
        (Some(leader), _) if leader.epoch > session.leader.epoch => LeaderStatus::Moved,
        (_, Some(error)) => LeaderStatus::Dead(error),
        _ => LeaderStatus::Alive,
    }
}
