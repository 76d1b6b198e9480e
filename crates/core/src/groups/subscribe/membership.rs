//! A subscription's group membership: sends heartbeats, commits offsets and leaves the group.

use std::collections::BTreeSet;

use futures_util::future::BoxFuture;
use tidelog_proto::v1::commit_offsets_result::Result as Committed;
use tidelog_proto::v1::{
    CommitOffsetsRequest, Error, HeartbeatRequest, HeartbeatResponse, Holdings, LeaveGroupRequest,
    OffsetCommit, Subscription, TopicPartition,
};

use crate::Session;
use crate::groups::route::to_coordinator;

/// The longest time that the coordinator may hold a heartbeat before it responds.
const WAIT_MS_MAX: u32 = 3_000;

/// Heartbeats per session timeout. With three, the session survives two lost heartbeats.
const WAITS_PER_SESSION: u32 = 3;

/// A topic name and partition number.
pub(super) type PartitionKey = (String, u32);

/// An offset to commit: the first unacknowledged offset of a partition.
#[derive(Debug)]
pub(super) struct DueOffset {
    pub(super) name: PartitionKey,
    /// The topic's id. The commit is rejected if the topic was re-created with another id.
    pub(super) topic_id: String,
    /// The group epoch in which the partition was assigned to this member.
    pub(super) granted: u32,
    pub(super) offset: i64,
}

/// The committed offset of each partition after a commit, or `None` if its commit was rejected.
pub(super) type CommitResults = Vec<(DueOffset, Option<i64>)>;

/// A commit in flight.
pub(super) type Commit = BoxFuture<'static, Result<CommitResults, Error>>;

/// A heartbeat in flight.
pub(super) type Heartbeat = BoxFuture<'static, Result<HeartbeatResponse, Error>>;

/// The subscription's identity and state as a member of its consumer group.
#[derive(Debug)]
pub(super) struct Membership {
    session: Session,
    pub(super) group: String,
    pub(super) member: String,
    pub(super) subscription: Subscription,
    revision: u64,
    epoch: u32,
    /// The session timeout that the coordinator confirmed. It is 0 until the first heartbeat
    /// response, which the coordinator sends without waiting.
    session_timeout_ms: u32,
}

impl Membership {
    pub(super) fn new(
        session: Session,
        group: String,
        member: String,
        subscription: Subscription,
    ) -> Self {
        Self { session, group, member, subscription, revision: 0, epoch: 0, session_timeout_ms: 0 }
    }

    /// Builds the next heartbeat. `holdings` lists the partitions that the member still owns.
    /// Leaving out a revoked partition tells the coordinator that the member has released it.
    pub(super) fn heartbeat(&self, holdings: Option<&BTreeSet<PartitionKey>>) -> Heartbeat {
        let partition = |(topic, partition): &PartitionKey| TopicPartition {
            topic: topic.clone(),
            partition: *partition,
        };
        let listed = holdings.map(|held| held.iter().map(partition).collect());
        let request = HeartbeatRequest {
            group_id: self.group.clone(),
            member_id: self.member.clone(),
            // A heartbeat with a subscription joins the group, so only the first one has it. A
            // member whose session has expired then gets an error instead of silently rejoining.
            subscription: (self.revision == 0).then(|| self.subscription.clone()),
            revision: self.revision,
            holdings: listed.map(|partitions| Holdings { partitions }),
            max_wait_ms: wait_ms(self.session_timeout_ms),
        };
        let session = self.session.clone();
        Box::pin(async move { to_coordinator(&session, request).await })
    }

    /// Updates the membership from a heartbeat response.
    pub(super) fn update(&mut self, response: &HeartbeatResponse) {
        self.revision = response.revision;
        self.epoch = response.member_epoch;
        self.session_timeout_ms = response.session_timeout_ms;
    }

    /// Commits offsets in the current member epoch. If the coordinator rejects an offset because
    /// the assignment has changed, that offset's result is `None`. The next heartbeat delivers the
    /// new assignment.
    pub(super) fn commit(&self, dues: Vec<DueOffset>) -> Commit {
        let commit = |due: &DueOffset| OffsetCommit {
            topic: due.name.0.clone(),
            topic_id: due.topic_id.clone(),
            partition: due.name.1,
            offset: due.offset,
            ..OffsetCommit::default()
        };
        let request = CommitOffsetsRequest {
            group_id: self.group.clone(),
            member_id: self.member.clone(),
            member_epoch: self.epoch,
            offsets: dues.iter().map(commit).collect(),
        };
        let session = self.session.clone();
        Box::pin(async move {
            let response = to_coordinator(&session, request).await?;
            let kept = response.results.into_iter().map(|result| match result.result {
                Some(Committed::Committed(committed)) => Some(committed.offset),
                Some(Committed::Error(_)) | None => None,
            });
            Ok(dues.into_iter().zip(kept).collect())
        })
    }

    /// Leaves the group.
    pub(super) async fn leave(&self) -> Result<(), Error> {
        let request =
            LeaveGroupRequest { group_id: self.group.clone(), member_id: self.member.clone() };
        // The client may have lost its access. Its member must still leave, or the group would
        // wait for the session timeout.
        to_coordinator(&self.session.core.own_session(), request).await.map(|_| ())
    }
}

/// How long the coordinator may hold a heartbeat, given the session timeout.
fn wait_ms(session_timeout_ms: u32) -> u32 {
    match session_timeout_ms {
        0 => WAIT_MS_MAX,
        timeout => (timeout / WAITS_PER_SESSION).min(WAIT_MS_MAX),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_heartbeat_waits_for_a_part_of_the_session_only() {
        assert_eq!(wait_ms(0), 3_000);
        assert_eq!(wait_ms(1_000), 333);
        assert_eq!(wait_ms(6_000), 2_000);
        assert_eq!(wait_ms(1_800_000), 3_000);
    }
}
