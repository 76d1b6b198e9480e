//! Responds to a peer's coalesced heartbeats.

use tidelog_proto::v1;
use tidelog_types::{CollectTree, LogIndex, NodeId, Term, canary};
use tokio::time::Instant;

use super::contact::{Claim, Verdict};
use super::heartbeat_tracker::{ListTime, ReceivedList};
use super::server::Host;
use super::wire;
use crate::store::disk_space::DiskSpace;

pub(super) fn respond(host: &dyn Host, leader: NodeId, beat: &v1::Beat) -> v1::BeatReply {
    let holds = if beat.confirms_read {
        let is_in_term = |listed: &v1::SleepingGroup| {
            wire::group(&listed.group)
                .ok()
                .and_then(|group| host.handler(group))
                .is_some_and(|handler| handler.saved_term() == Some(Term(listed.term)))
        };
        beat.groups.iter().all(is_in_term)
    } else if beat.has_list || !beat.groups.is_empty() {
        return respond_to_list(host, leader, beat);
    } else {
        host.heartbeats().repeat_list(leader, beat.list) && host.space() != DiskSpace::Hangs
    };
    v1::BeatReply { holds, ..Default::default() }
}

fn respond_to_list(host: &dyn Host, leader: NodeId, beat: &v1::Beat) -> v1::BeatReply {
    let change_count = host.heartbeats().change_count();
    let hangs = host.space() == DiskSpace::Hangs;
    let time = ListTime::new(Instant::now());
    let mut reply = v1::BeatReply::default();
    for (index, listed) in (0..).zip(&beat.groups) {
        let claim =
            Claim { leader, term: Term(listed.term), time: time.clone(), is_confirmed: false };
        let last = (listed.last > 0).then_some(LogIndex(listed.last));
        let handler = wire::group(&listed.group).ok().and_then(|group| host.handler(group));
        match handler.map(|handler| handler.follow(claim, last)).filter(|_| !hangs) {
            Some(Verdict::Confirmed) => {}
            None if canary!(AbsentReplicaConfirms) => {}
            Some(Verdict::Absent) | None if beat.has_list => reply.absent.push(index),
            _ => reply.awake.push(index),
        }
    }
    let voter = |voter: &v1::LaggingVoter| {
        Some((wire::group(&voter.group).ok()?, NodeId::from_u64(voter.node)))
    };
    let list = ReceivedList {
        id: beat.list,
        time,
        holds_at: (reply.awake.is_empty() && !hangs).then_some(change_count),
        lagging: beat.lagging.iter().filter_map(voter).collect_tree(),
    };
    host.heartbeats().record_list(leader, list);
    reply
}
