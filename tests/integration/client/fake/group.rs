//! A simplified group coordinator, whose responses tests can script.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::{Duration, Instant};

use tidelog_proto::v1::{self, Error};
use tidelog_types::ErrorCode;

use super::world::State;

pub(crate) type PartitionKey = (String, u32);

#[derive(Default)]
pub(crate) struct Group {
    pub(crate) epoch: u32,
    pub(crate) members: BTreeMap<String, Member>,
    pub(crate) owners: BTreeMap<PartitionKey, Owner>,
    pub(crate) offsets: BTreeMap<PartitionKey, v1::CommittedOffset>,
    /// Pins partitions to members, which are numbered from 0 in join order. Other partitions are
    /// assigned round-robin.
    pub(crate) pins: BTreeMap<PartitionKey, usize>,
    /// Former members, which may not rejoin.
    pub(crate) gone: BTreeSet<String>,
    /// Static members that were replaced by another member with the same instance id.
    pub(crate) replaced: BTreeSet<String>,
    /// The errors for the next commits.
    pub(crate) rejections: VecDeque<ErrorCode>,
    /// The error for every commit of a partition, until the entry is removed.
    pub(crate) rejected: BTreeMap<PartitionKey, ErrorCode>,
    /// The next commits succeed but lose their response, and each retry fails with this error.
    pub(crate) lost_responses: VecDeque<ErrorCode>,
    /// Immediate responses for the next heartbeats, as if from a deposed coordinator.
    pub(crate) outdated: VecDeque<v1::HeartbeatResponse>,
    /// The error for the next join.
    pub(crate) reject_join: Option<ErrorCode>,
    /// Delays the next heartbeat. Like a proposal, it then takes effect even if its call was cancelled.
    pub(crate) delay: Option<Duration>,
    /// Whether heartbeats take effect but get no response.
    pub(crate) mute: bool,
    /// The number of heartbeats received.
    pub(crate) heartbeats: u64,
    /// The events so far, in order.
    pub(crate) journal: Vec<String>,
}

pub(crate) struct Member {
    pub(crate) joined: usize,
    pub(crate) epoch: u32,
    pub(crate) revision: u64,
    /// The revision in the member's latest heartbeat.
    pub(crate) known: u64,
    pub(crate) subscription: v1::Subscription,
    /// The time of the latest heartbeat, and the longest gap between two heartbeats.
    pub(crate) heard: Instant,
    pub(crate) silent_max: Duration,
}

pub(crate) struct Owner {
    pub(crate) member: String,
    pub(crate) granted: u32,
    pub(crate) revoking: bool,
}

impl State {
    pub(crate) fn group(&mut self, group: &str) -> &mut Group {
        self.groups.entry(group.to_owned()).or_default()
    }

    /// Moves partitions to their target owners, once their current owners have released them.
    pub(crate) fn settle(&mut self, group: &str) {
        let group = self.groups.entry(group.to_owned()).or_default();
        let mut members = group.members.iter().collect::<Vec<_>>();
        members.sort_by_key(|(_, member)| member.joined);
        let names = members.iter().map(|(id, _)| (*id).clone()).collect::<Vec<_>>();
        let wants = |name: &str| {
            members.iter().any(|(_, m)| {
                let pattern = m.subscription.topic_pattern.trim_end_matches(".*");
                let matched = !pattern.is_empty() && name.starts_with(pattern);
                matched || m.subscription.topics.iter().any(|topic| topic == name)
            })
        };
        let topics = self.topics.iter().filter(|(name, _)| wants(name));
        let keys = topics.flat_map(|(name, topic)| {
            (0..topic.partitions.len()).map(|at| (name.clone(), at as u32))
        });
        let keys = keys.collect::<Vec<_>>();
        for (at, key) in keys.iter().enumerate() {
            let turn = group.pins.get(key).copied().unwrap_or(at);
            let target = names[turn % names.len()].clone();
            match group.owners.get_mut(key) {
                None => group.grant(key, target),
                Some(owner) => {
                    let revoking = owner.member != target;
                    if revoking != owner.revoking {
                        owner.revoking = revoking;
                        let member = owner.member.clone();
                        group.members.get_mut(&member).unwrap().revision += 1;
                        group.journal.push(format!("revoking={revoking} {}/{}", key.0, key.1));
                    }
                }
            }
        }
    }

    pub(crate) fn expire(&mut self, group: &str, member: &str) {
        self.group(group).remove(member);
        self.settle(group);
    }
}

impl Group {
    fn grant(&mut self, key: &PartitionKey, member: String) {
        self.epoch += 1;
        let number = self.members[&member].joined;
        self.journal.push(format!("grant {}/{} to {number}", key.0, key.1));
        let owner = Owner { member: member.clone(), granted: self.epoch, revoking: false };
        self.owners.insert(key.clone(), owner);
        self.touch(&member);
    }

    /// Records that the member's assignment has changed.
    fn touch(&mut self, member: &str) {
        let epoch = self.epoch;
        if let Some(member) = self.members.get_mut(member) {
            (member.epoch, member.revision) = (epoch, member.revision + 1);
        }
    }

    pub(crate) fn join(&mut self, id: &str, subscription: v1::Subscription) {
        let joined = self.members.len() + self.gone.len() + self.replaced.len();
        let mut replaced = None;
        if !subscription.instance_id.is_empty() {
            let instance = &subscription.instance_id;
            let same = |m: &Member| m.subscription.instance_id == *instance;
            replaced = self.members.iter().find(|(_, m)| same(m)).map(|(id, _)| id.clone());
        }
        let member = Member {
            joined,
            epoch: 0,
            revision: 1,
            known: 0,
            subscription,
            heard: Instant::now(),
            silent_max: Duration::ZERO,
        };
        self.members.insert(id.to_owned(), member);
        self.journal.push(format!("join {joined}"));
        if let Some(old) = replaced {
            self.members.remove(&old);
            self.replaced.insert(old.clone());
            self.epoch += 1;
            let epoch = self.epoch;
            for owner in self.owners.values_mut().filter(|owner| owner.member == old) {
                (owner.member, owner.granted) = (id.to_owned(), epoch);
            }
            self.touch(id);
        }
    }

    /// Returns whether this is a former member that may not rejoin.
    pub(crate) fn check(&self, id: &str) -> Result<(), Error> {
        let reject = |code| Err(Error::new(code, "by the group"));
        if self.replaced.contains(id) {
            return reject(ErrorCode::FencedInstanceId);
        }
        if self.gone.contains(id) {
            return reject(ErrorCode::UnknownMemberId);
        }
        Ok(())
    }

    /// Returns whether the member has received its full target assignment.
    pub(crate) fn knows(&self, joined: usize) -> bool {
        self.members.values().any(|m| m.joined == joined && m.known == m.revision)
    }

    pub(crate) fn remove(&mut self, member: &str) {
        if let Some(removed) = self.members.remove(member) {
            self.journal.push(format!("leave {}", removed.joined));
            self.gone.insert(member.to_owned());
            self.owners.retain(|_, owner| owner.member != member);
        }
    }

    pub(crate) fn acknowledge(&mut self, member: &str, holdings: &[v1::TopicPartition]) {
        let kept = |key: &PartitionKey| {
            holdings.iter().any(|p| (&p.topic, p.partition) == (&key.0, key.1))
        };
        let before = self.owners.len();
        let freed = |key: &PartitionKey, owner: &Owner| {
            owner.member == member && owner.revoking && !kept(key)
        };
        self.owners.retain(|key, owner| !freed(key, owner));
        if self.owners.len() < before {
            self.epoch += 1;
            self.journal.push(format!("free {}", before - self.owners.len()));
            self.touch(member);
        }
    }

    pub(crate) fn commit(
        &mut self,
        request: &v1::CommitOffsetsRequest,
        commit: v1::OffsetCommit,
        end: u64,
    ) -> Result<v1::CommittedOffset, Error> {
        let reject = |code| Err(Error::new(code, "by the group"));
        let key = (commit.topic, commit.partition);
        let rejected = self.rejected.get(&key).copied();
        if let Some(code) = rejected.or_else(|| self.rejections.pop_front()) {
            self.journal.push(format!("refused {}/{} {}", key.0, key.1, commit.offset));
            return reject(code);
        }
        if request.member_id.is_empty() {
            if !self.members.is_empty() {
                return reject(ErrorCode::NonEmptyGroup);
            }
        } else {
            let Some(member) = self.members.get(&request.member_id) else {
                return reject(ErrorCode::UnknownMemberId);
            };
            if member.epoch != request.member_epoch {
                return reject(ErrorCode::StaleMemberEpoch);
            }
            if self.owners.get(&key).is_none_or(|owner| owner.member != request.member_id) {
                return reject(ErrorCode::FencedMemberEpoch);
            }
        }
        if commit.offset < 0 || commit.offset as u64 > end {
            return reject(ErrorCode::OffsetOutOfRange);
        }
        self.journal.push(format!("commit {}/{} {}", key.0, key.1, commit.offset));
        let offset = v1::CommittedOffset {
            offset: commit.offset,
            leader_epoch: commit.leader_epoch.unwrap_or(-1),
            metadata: commit.metadata,
            commit_time_ms: 77,
        };
        let kept = self.offsets.entry(key).or_insert_with(|| offset.clone());
        if offset.offset > kept.offset {
            *kept = offset;
        }
        Ok(kept.clone())
    }

    pub(crate) fn seek(&mut self, key: &PartitionKey, offset: i64) -> v1::CommittedOffset {
        let none = v1::CommittedOffset { offset: -1, ..Default::default() };
        let new = v1::CommittedOffset { offset, leader_epoch: -1, ..Default::default() };
        let before = self.offsets.insert(key.clone(), new);
        self.journal.push(format!("seek {}/{} {offset}", key.0, key.1));
        self.epoch += 1;
        let epoch = self.epoch;
        if let Some(owner) = self.owners.get_mut(key) {
            owner.granted = epoch;
            let member = owner.member.clone();
            self.touch(&member);
        }
        before.unwrap_or(none)
    }

    /// Revokes a partition until the next rebalance.
    pub(crate) fn revoke(&mut self, key: &PartitionKey) {
        let owner = self.owners.get_mut(key).unwrap();
        owner.revoking = true;
        self.members.get_mut(&owner.member).unwrap().revision += 1;
    }

    /// Builds the heartbeat response for a member.
    pub(crate) fn respond(
        &self,
        id: &str,
        topic_id: impl Fn(&str) -> String,
    ) -> v1::HeartbeatResponse {
        let member = &self.members[id];
        let held = |revoking: bool| {
            let held = self.owners.iter();
            let held = held.filter(move |(_, h)| h.member == id && h.revoking == revoking);
            let assigned = held.map(|(key, owner)| v1::AssignedPartition {
                topic: key.0.clone(),
                topic_id: topic_id(&key.0),
                partition: key.1,
                granted_epoch: owner.granted,
                committed: self.offsets.get(key).filter(|_| !revoking).cloned(),
            });
            assigned.collect()
        };
        v1::HeartbeatResponse {
            revision: member.revision,
            member_epoch: member.epoch,
            assignment: held(false),
            session_timeout_ms: member.subscription.session_timeout_ms,
            revoking: held(true),
        }
    }

    /// Finds an event in the journal, for assertions.
    pub(crate) fn position(&self, entry: &str) -> Option<usize> {
        self.journal.iter().position(|line| line == entry)
    }

    pub(crate) fn committed(&self, topic: &str, partition: u32) -> Option<i64> {
        self.offsets.get(&(topic.to_owned(), partition)).map(|committed| committed.offset)
    }
}
