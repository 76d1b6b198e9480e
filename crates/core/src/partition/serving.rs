//! Decides whether this broker's replica of a partition may serve a request.

use std::sync::Arc;

use tidelog_raft::{Partition, Watermarks};
use tidelog_types::{ErrorCode, Offset, RaftGroupId, Term};
use tokio::time::timeout;

use super::{propose_error, serves_as_follower};
use crate::cluster::Cluster;
use crate::cluster::hosted::Replica;
use crate::{Core, Error, limits};

/// What a request needs of the replica that serves it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Need {
    /// The leader.
    Leader,
    /// The leader, unless the client knows a newer leader epoch than this one.
    LeaderSince(i32),
    /// The leader, in exactly this epoch (KIP-320).
    LeaderIn(i32),
    /// Any replica that has the committed records below this offset.
    Records(Offset),
}

/// An open replica that meets a [`Need`].
#[derive(Debug)]
pub struct Serving {
    /// The replica that serves the call.
    pub replica: Arc<Replica>,
    /// The replica's term when it was chosen.
    pub term: Term,
}

impl Serving {
    /// The replica's partition.
    pub fn partition(&self) -> &Partition {
        self.replica.partition().expect("only an open partition serves")
    }
}

/// Returns the local replica if it meets `need`. Otherwise the error names the leader, if known.
pub fn serving(cluster: &Cluster, group: RaftGroupId, need: Need) -> Result<Serving, Error> {
    cluster.refuse_restoring(group.topic)?;
    serving_or_restoring(cluster, group, need)
}

/// Like [`serving`], for the appends that fill a topic during its restore.
pub(super) fn serving_or_restoring(
    cluster: &Cluster,
    group: RaftGroupId,
    need: Need,
) -> Result<Serving, Error> {
    let elsewhere = || cluster.not_leader(group);
    let (replica, leadership) = match need {
        Need::Records(_) => {
            let replica = cluster.hosted.find(group).ok_or_else(elsewhere)?;
            let leadership = replica.leadership().ok_or_else(elsewhere)?;
            (replica, leadership)
        }
        _ => cluster.led_replica(group)?,
    };
    let partition = replica.partition().ok_or_else(elsewhere)?;
    let epoch = leadership.term.to_leader_epoch();
    match need {
        Need::LeaderSince(known) if epoch < known => Err(elsewhere()),
        Need::LeaderIn(given) if epoch != given => Err(wrong_epoch(cluster, group, epoch, given)),
        Need::Records(end)
            if partition.watermarks().readable < end || partition.awaits_restore() =>
        {
            Err(elsewhere())
        }
        _ => Ok(Serving { replica, term: leadership.term }),
    }
}

/// Returns the local replica if it is a follower that may serve a consumer in `rack` at `offset`.
pub(crate) fn serving_follower(
    cluster: &Cluster,
    group: RaftGroupId,
    rack: &str,
    offset: Offset,
) -> Option<Serving> {
    let serving = serving(cluster, group, Need::Records(Offset::ZERO)).ok()?;
    serves_as_follower(cluster, serving.partition(), rack, offset).then_some(serving)
}

/// Returns the partition if this broker leads it.
pub fn led_partition(cluster: &Cluster, group: RaftGroupId) -> Result<Partition, Error> {
    Ok(serving(cluster, group, Need::Leader)?.partition().clone())
}

/// Returns watermarks that include everything committed before the call. A quorum confirms the
/// leadership first, so that a deposed leader cannot hide acknowledged records or reject a valid
/// offset.
pub async fn fresh_view(
    core: &Core,
    cluster: &Cluster,
    partition: &Partition,
) -> Result<Watermarks, Error> {
    let group = partition.group();
    let fresh = async {
        let confirmed = partition.linearize().await;
        confirmed.map_err(|err| propose_error(core, cluster, group, &err))?;
        // Read the watermarks from the partition, not from the Raft library (openraft). The library
        // can be behind: consumers can see records before it learns that their log entry was
        // applied.
        Ok(partition.watermarks())
    };
    let timed_out = |_| cluster.not_leader(group);
    timeout(limits::LINEARIZE_TIMEOUT, fresh).await.map_err(timed_out)?
}

fn wrong_epoch(cluster: &Cluster, group: RaftGroupId, current: i32, given: i32) -> Error {
    let message = format!("the leader epoch is {current}, but the request has {given}");
    if given < current {
        Error::new(ErrorCode::FencedLeaderEpoch, message).with_leader(cluster.leader_hint(group))
    } else {
        Error::new(ErrorCode::UnknownLeaderEpoch, message)
    }
}
