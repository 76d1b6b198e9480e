//! The members of the share groups that this broker coordinates.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use tidelog_core::{Error, invalid, limits};
use tidelog_types::sync::MutexExt;
use tidelog_types::{ErrorCode, GroupName, MemberId, TopicId};
use tokio::time::Instant;

/// How long a member stays without a heartbeat, as in Kafka.
const SESSION_TIMEOUT: Duration = Duration::from_secs(45);

/// A member of a share group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Member {
    /// The id that the member has chosen.
    pub id: String,
    /// It rises whenever the assignment changes.
    pub epoch: i32,
    /// The client's id.
    pub client_id: String,
    /// The client's address.
    pub client_host: String,
    /// The subscribed topics.
    pub topics: Vec<String>,
    /// The id, the name and the partition count of each subscribed topic that exists.
    pub assignment: Vec<(TopicId, String, u32)>,
}

/// Each member, with the time of its last heartbeat.
#[derive(Debug, Default)]
pub(crate) struct Members(Mutex<BTreeMap<(GroupName, String), (Member, Instant)>>);

impl Members {
    pub(super) fn of(&self, group: &GroupName) -> Vec<Member> {
        let all = self.0.locked();
        let members =
            all.range((group.clone(), String::new())..).take_while(|((it, _), _)| it == group);
        members
            .filter(|(_, (_, seen))| seen.elapsed() < SESSION_TIMEOUT)
            .map(|(_, (it, _))| it.clone())
            .collect()
    }

    /// Returns what is known about a member, which must be known unless it is joining.
    pub(super) fn check(
        &self,
        group: &GroupName,
        member: &Member,
    ) -> Result<Option<Member>, Error> {
        MemberId::new(&member.id).map_err(|err| invalid(err.to_string()))?;
        match self.0.locked().get(&(group.clone(), member.id.clone())) {
            _ if member.epoch == 0 => Ok(None),
            Some((known, _)) => Ok(Some(known.clone())),
            None => {
                let message = format!("member {} is not in share group {group}", member.id);
                Err(Error::new(ErrorCode::UnknownMemberId, message))
            }
        }
    }

    pub(super) fn update(
        &self,
        group: &GroupName,
        mut member: Member,
        known: Option<&Member>,
    ) -> Result<Member, Error> {
        member.epoch = known
            .map_or(1, |it| it.epoch.saturating_add((it.assignment != member.assignment).into()));
        let mut all = self.0.locked();
        if known.is_none() {
            all.retain(|_, (_, seen)| seen.elapsed() < SESSION_TIMEOUT);
            if all.len() >= limits::QUEUE_CONSUMERS_MAX {
                let message =
                    format!("this broker is at its limit of {} share group members", all.len());
                return Err(Error::new(ErrorCode::GroupMaxSizeReached, message));
            }
        }
        all.insert((group.clone(), member.id.clone()), (member.clone(), Instant::now()));
        Ok(member)
    }

    pub(super) fn remove(&self, group: &GroupName, id: &str) {
        self.0.locked().remove(&(group.clone(), id.to_owned()));
    }
}
