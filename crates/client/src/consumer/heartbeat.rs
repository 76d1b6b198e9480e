//! Builds heartbeat requests and decodes their responses. A response carries the target assignment:
//! the partitions that the coordinator wants this member to own.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tidelog_proto::v1;
use tidelog_types::{CollectTree, TopicPartition};
use tokio::time::{Instant, sleep};

use super::core::{Core, Subscription};
use crate::Error;
use crate::cluster::ANY_BROKER;
use crate::group::{CommittedOffset, partition};

/// The longest time that the coordinator may delay its response to a heartbeat while it waits for
/// the member's assignment to change.
const WAIT_MAX: Duration = Duration::from_secs(3);
/// The maximum extra time, on top of a heartbeat's `max_wait_ms`, that the client waits for the
/// response.
const GRACE_MAX: Duration = Duration::from_millis(1_500);
/// The delay before the next heartbeat if the last one failed, or was a long poll that returned
/// early with no change. It prevents a tight loop.
const HEARTBEAT_BACKOFF: Duration = Duration::from_millis(100);

/// The member's target assignment.
#[derive(Debug)]
pub(super) struct TargetAssignment {
    pub(super) revision: u64,
    pub(super) member_epoch: u32,
    pub(super) partitions: BTreeMap<TopicPartition, AssignedPartition>,
    /// The partitions that the member must release, each with the epoch in which it was assigned to
    /// the member.
    pub(super) revoking: BTreeMap<TopicPartition, u32>,
    session_timeout: Duration,
    /// The earliest time at which the coordinator can expire the member.
    pub(super) valid_until: Instant,
}

/// A partition in the target assignment.
#[derive(Debug)]
pub(super) struct AssignedPartition {
    pub(super) topic_id: String,
    pub(super) epoch: u32,
    pub(super) committed: Option<CommittedOffset>,
}

/// Whether a heartbeat is a long poll.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum HeartbeatMode {
    /// The coordinator responds immediately.
    Now,
    /// The coordinator responds when the assignment changes or the wait expires.
    Wait,
}

/// Builds a member's heartbeat requests, and keeps the state that carries over from one to the
/// next.
#[derive(Debug)]
pub(super) struct Heartbeater {
    member_id: String,
    /// The version of the subscription that the coordinator has confirmed. Every heartbeat includes a
    /// newer one.
    subscribed: Option<u64>,
    /// The version of the subscription when the heartbeat in flight was built.
    subscribing: u64,
    session_timeout: Duration,
    /// The version number of the assignment in the latest heartbeat response.
    revision: u64,
    /// The version of the assignment whose revoked partitions the member has released. The next
    /// heartbeat must report that release to the coordinator.
    acknowledge: Option<u64>,
    /// Set while the heartbeat in flight reports that revoked partitions were released. Holds the
    /// version of the assignment that revoked them.
    ///
    /// The member must not abandon that heartbeat and send a new one. The abandoned heartbeat could
    /// arrive late, and make the coordinator conclude that the member has also released partitions
    /// that were assigned in the meantime.
    acknowledging: Option<u64>,
    /// When the in-flight heartbeat was created, if it is a long poll.
    waiting_since: Option<Instant>,
    /// Whether the next heartbeat must wait for `HEARTBEAT_BACKOFF` before it is sent, because the
    /// last one failed or returned early without a change.
    early: bool,
}

impl Heartbeater {
    pub(super) fn new(core: &Core) -> Self {
        let config = &core.config;
        Self {
            member_id: crate::group::uuid(core.cluster.environment()),
            subscribed: None,
            subscribing: 0,
            session_timeout: config.session_timeout,
            revision: 0,
            acknowledge: None,
            acknowledging: None,
            waiting_since: None,
            early: false,
        }
    }

    pub(super) fn member_id(&self) -> &str {
        &self.member_id
    }

    /// Returns whether the coordinator has responded to a heartbeat.
    pub(super) fn has_joined(&self) -> bool {
        self.subscribed.is_some()
    }

    /// Makes the next heartbeat tell the coordinator that the member has released the partitions
    /// revoked by assignment version `revision`.
    pub(super) fn acknowledge(&mut self, revision: u64) {
        self.acknowledge = self.acknowledge.max(Some(revision));
    }

    /// Returns whether the member may abandon the heartbeat in flight and send a new one. It may
    /// not if that heartbeat reports the release of revoked partitions.
    pub(super) fn may_interrupt(&self) -> bool {
        self.acknowledging.is_none()
    }

    /// Returns a future that sends the next heartbeat.
    pub(super) fn next(
        &mut self,
        core: &Arc<Core>,
        target: Option<&TargetAssignment>,
        mode: HeartbeatMode,
    ) -> BoxFuture<'static, Result<TargetAssignment, Error>> {
        let (version, topics) = core.subscription();
        let is_subscribed = self.subscribed == Some(version);
        self.subscribing = version;
        let wait = mode == HeartbeatMode::Wait && is_subscribed && self.acknowledge.is_none();
        let max_wait = if wait { WAIT_MAX.min(self.session_timeout / 3) } else { Duration::ZERO };
        self.acknowledging = self.acknowledge.take();
        let request = v1::HeartbeatRequest {
            group_id: core.calls.group().to_string(),
            member_id: self.member_id.clone(),
            subscription: (!is_subscribed).then(|| subscription(core, topics)),
            revision: self.acknowledging.unwrap_or(self.revision),
            // List the owned partitions in every heartbeat after joining. The coordinator ignores a
            // reported release if the assignment has changed again since. This list still shows it
            // which partitions the member has released.
            holdings: self.has_joined().then(|| owned_partitions(core, target)),
            max_wait_ms: millis(max_wait),
        };
        let grace = GRACE_MAX.min(self.session_timeout / 3);
        let pause = std::mem::take(&mut self.early).then_some(HEARTBEAT_BACKOFF);
        self.waiting_since = wait.then(Instant::now);
        let core = Arc::clone(core);
        async move {
            if let Some(pause) = pause {
                sleep(pause).await;
            }
            let (response, sent) = core.calls.heartbeat(request, grace).await?;
            TargetAssignment::from_proto(response, sent)
        }
        .boxed()
    }

    /// Updates the state for the next heartbeat from `target`, the assignment in the coordinator's
    /// response.
    pub(super) fn on_response(&mut self, target: &TargetAssignment) {
        self.subscribed = Some(self.subscribing);
        self.acknowledging = None;
        let early = self.waiting_since.is_some_and(|since| since.elapsed() < HEARTBEAT_BACKOFF);
        self.early = early && target.revision == self.revision;
        (self.revision, self.session_timeout) = (target.revision, target.session_timeout);
    }

    /// Records that a heartbeat failed or got an outdated response. If that heartbeat reported
    /// released partitions, the next one reports them again, because the current coordinator may
    /// have missed the report.
    pub(super) fn fail(&mut self) {
        self.acknowledge = self.acknowledge.max(self.acknowledging.take());
        self.early = true;
    }
}

impl TargetAssignment {
    /// Returns whether the member must act on this assignment, given that it has applied `old`.
    ///
    /// The version number alone does not tell. For a pattern subscription, the broker hides the
    /// topics that the member may not describe, so an ACL can add or remove partitions.
    pub(super) fn differs_from(&self, old: &Self) -> bool {
        self.revision != old.revision || !self.partitions.keys().eq(old.partitions.keys())
    }

    fn from_proto(response: v1::HeartbeatResponse, sent: Instant) -> Result<Self, Error> {
        let mut partitions = BTreeMap::new();
        for assigned in response.assignment {
            let name = partition(&assigned.topic, assigned.partition)?;
            let committed = assigned.committed.map(CommittedOffset::from_proto).transpose()?;
            let grant = AssignedPartition {
                topic_id: assigned.topic_id,
                epoch: assigned.granted_epoch,
                committed,
            };
            partitions.insert(name, grant);
        }
        let mut revoking = BTreeMap::new();
        for owned in response.revoking {
            revoking.insert(partition(&owned.topic, owned.partition)?, owned.granted_epoch);
        }
        if response.session_timeout_ms == 0 {
            return Err(Error::protocol(ANY_BROKER, "the session timeout is zero"));
        }
        let session_timeout = Duration::from_millis(response.session_timeout_ms.into());
        Ok(Self {
            revision: response.revision,
            member_epoch: response.member_epoch,
            partitions,
            revoking,
            session_timeout,
            valid_until: sent + session_timeout,
        })
    }
}

/// Lists the partitions that a heartbeat reports as owned. This includes newly assigned partitions
/// that the consumer has not started reading, because the coordinator treats an unlisted partition
/// as released.
fn owned_partitions(core: &Core, target: Option<&TargetAssignment>) -> v1::Holdings {
    let mut names = core.owned().iter().map(|r| r.partition.clone()).collect_tree::<BTreeSet<_>>();
    if let Some(target) = target {
        names.extend(target.partitions.keys().cloned());
    }
    v1::Holdings { partitions: names.iter().map(v1::TopicPartition::from).collect() }
}

fn subscription(core: &Core, Subscription { topics, pattern }: Subscription) -> v1::Subscription {
    let config = &core.config;
    v1::Subscription {
        topics: topics.iter().map(ToString::to_string).collect(),
        topic_pattern: pattern.unwrap_or_default(),
        instance_id: config.instance_id.as_ref().map(ToString::to_string).unwrap_or_default(),
        client_id: core.cluster.client_id().to_owned(),
        session_timeout_ms: millis(config.session_timeout),
        rebalance_timeout_ms: millis(config.rebalance_timeout),
    }
}

fn millis(duration: Duration) -> u32 {
    u32::try_from(duration.as_millis()).unwrap_or(u32::MAX)
}
