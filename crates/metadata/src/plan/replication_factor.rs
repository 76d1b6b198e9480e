//! Plans the moves that change a topic's replication factor.

use std::cmp::Reverse;

use tidelog_state::Rejection;
use tidelog_types::{ErrorCode, TopicId};

use super::layout::Layout;
use super::{Facts, Mark, Proposal};
use crate::{Machine, MoveReason, Partition, REPLICATION_FACTOR_MAX, Topic};

/// Plans the moves that give every partition of `topic` exactly `factor` replicas.
///
/// A partition either gains or loses replicas, never both, so no more data is copied than
/// necessary. A new replica goes to the least loaded broker in the rack that has the fewest
/// replicas of the partition. The replica to remove is chosen by these criteria, in order:
///
/// 1. Its broker is down.
/// 2. It is still catching up.
/// 3. Its broker takes no new replicas, because it is draining or low on disk space.
/// 4. Its rack has the most replicas of the partition.
/// 5. It is not the preferred leader.
/// 6. Its broker is the most loaded.
///
/// # Errors
/// If the factor is out of range, a partition hasn't elected its first leader, or too few brokers
/// can take a replica.
pub fn plan_replication_factor(
    machine: &Machine,
    facts: &Facts,
    topic: &Topic,
    factor: u32,
) -> Result<Proposal, Rejection> {
    check_request(topic, factor)?;
    let (mut layout, factor) = (Layout::new(machine, facts), factor as usize);
    for at in layout.placements_of(topic.id) {
        while layout.placements[at].replicas.len() > factor {
            let mut replicas = layout.placements[at].replicas.clone();
            replicas.remove(layout.least_useful(at));
            layout.assign(at, replicas, MoveReason::Factor);
        }
        if !layout.grow(at, factor) {
            return Err(layout.too_few_brokers(at, factor));
        }
    }
    Ok(layout.finish())
}

fn check_request(topic: &Topic, factor: u32) -> Result<(), Rejection> {
    if !(1..=REPLICATION_FACTOR_MAX).contains(&factor) {
        let message =
            format!("the replication factor must be 1 to {REPLICATION_FACTOR_MAX}, not {factor}");
        return Err(Rejection::new(ErrorCode::InvalidReplicationFactor, message));
    }
    if let Some(partition) = topic.partitions.iter().position(Partition::is_creating) {
        let message = format!("{}/{partition} has not elected its first leader yet", topic.name);
        return Err(Rejection::new(ErrorCode::LeaderNotAvailable, message));
    }
    Ok(())
}

impl Layout<'_> {
    /// Adds replicas to the partitions of `topic` whose brokers all stay, if they can get `factor`. Adding
    /// only some can lower availability: with two replicas instead of one, a quorum needs both.
    pub(super) fn widen(&mut self, topic: TopicId, factor: usize) {
        for at in self.placements_of(topic) {
            let before = self.placements[at].replicas.clone();
            let stays = before.iter().all(|host| self.hosts[*host].takes);
            if stays && self.can_move(1) && !self.grow(at, factor) {
                self.assign(at, before, MoveReason::Factor);
            }
        }
    }

    /// Adds replicas at the end of the list, and returns whether the partition has `factor`.
    fn grow(&mut self, at: usize, factor: usize) -> bool {
        while self.placements[at].replicas.len() < factor {
            let Some(new) = self.best_target(at, None, Mark::Reserve) else { return false };
            let mut replicas = self.placements[at].replicas.clone();
            replicas.push(new);
            self.assign(at, replicas, MoveReason::Factor);
        }
        true
    }

    /// The position of the replica to remove.
    fn least_useful(&self, at: usize) -> usize {
        let placement = &self.placements[at];
        let usefulness = |position: &usize| {
            let index = placement.replicas[*position];
            let host = &self.hosts[index];
            (
                self.facts.live.contains(&host.id),
                placement.partition.voters.iter().any(|node| node.broker == host.id),
                host.takes,
                Reverse(self.in_rack_of(at, index, None)),
                index == self.leader(at),
                Reverse((host.replicas.len(), host.bytes)),
            )
        };
        (0..placement.replicas.len()).min_by_key(usefulness).expect("a partition has a replica")
    }

    /// Explains why a partition that already uses every broker with room cannot reach `factor`.
    fn too_few_brokers(&self, at: usize, factor: usize) -> Rejection {
        let placement = &self.placements[at];
        let name = self.machine.partition_name(placement.group);
        let deletes = |host: &usize| {
            self.hosts[*host].takes && !placement.replicas.contains(host) && !self.lacks(at, *host)
        };
        let possible = placement.replicas.len() + (0..self.hosts.len()).filter(deletes).count();
        if possible >= factor {
            let message =
                format!("a broker is still deleting its old replica of {name}: try again");
            return Rejection::new(ErrorCode::ReassignmentInProgress, message);
        }
        let message = format!(
            "cannot raise the replication factor to {factor}: {name} can have at most {possible} \
             replicas, because a new replica needs a live broker that is not draining and has free \
             disk space"
        );
        Rejection::new(ErrorCode::InvalidReplicationFactor, message)
    }
}
