//! Access to a consumer group whose coordinator this broker leads.

use std::time::Duration;

use tidelog_raft::{CommandError, Role};
use tidelog_state::group::{Command, Group, KafkaCommand, Outcome};
use tidelog_types::{ErrorCode, GroupName, InstanceId, MemberId};
use tokio::time::{sleep, timeout};

use super::truncate;
use crate::auth::{Operation, Resource};
use crate::clients::Consumer;
use crate::coordinator::{LocalCoordinator, not_coordinator};
use crate::groups::command_error;
use crate::groups::coordinator::KafkaMemory;
use crate::request::group_name;
use crate::{Error, Session, invalid};

/// How long a request waits for the coordinator's quorum, like Kafka's `offsets.commit.timeout.ms`.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(5);

/// While a member's request waits for a rebalance, the broker records a heartbeat for the member at
/// this interval. It must be well below the shortest session timeout, which is one second.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_millis(400);

/// The most bytes of a client id or instance id that are used as the prefix of a generated member
/// id. The limit leaves room for the UUID that follows.
const ID_PREFIX_BYTES_MAX: usize = 200;

/// A consumer group that the caller may use. The group does not have to exist.
pub(super) struct LocalGroup<'a> {
    pub(super) session: &'a Session,
    pub(super) led: LocalCoordinator,
    pub(super) name: GroupName,
}

impl<'a> LocalGroup<'a> {
    /// Authorizes the caller, and checks that this broker leads the group's coordinator.
    pub(super) fn open(
        session: &'a Session,
        operation: Operation,
        id: &str,
    ) -> Result<Self, Error> {
        session.authorize(operation, Resource::Group(id))?;
        let name = group_name(id)?;
        let cluster = session.core.cluster()?;
        let serves = !session.core.is_stopping();
        let led = cluster.coordinator_of(&name).and_then(|id| cluster.led_coordinator(id));
        let led = led.filter(|_| serves).ok_or_else(|| not_coordinator(&cluster, &name))?;
        Ok(Self { session, led, name })
    }

    /// Calls `read` with the group's state, or with `None` if the group does not exist. The closure
    /// keeps callers from holding a reference to the state across an `.await`. As long as such a
    /// reference exists, the coordinator has to copy the state in order to apply a command.
    pub(super) fn read<T>(&self, read: impl FnOnce(Option<&Group>) -> T) -> T {
        read(self.led.coordinator.group(self.name.as_str()).as_deref())
    }

    /// Like [`Self::read`], for a `check` that can fail. The local state may be stale, so after a
    /// failure this confirms the coordinator's leadership with a quorum and runs `check` again.
    pub(super) async fn check<T>(
        &self,
        check: impl Fn(Option<&Group>) -> Result<T, Error>,
    ) -> Result<T, Error> {
        if let Ok(value) = self.read(&check) {
            return Ok(value);
        }
        self.linearize().await?;
        self.read(check)
    }

    /// Waits until everything that was committed before the call is visible.
    pub(super) async fn linearize(&self) -> Result<(), Error> {
        self.with_quorum(self.led.coordinator.linearize()).await
    }

    pub(super) async fn propose(&self, command: KafkaCommand) -> Result<Outcome, Error> {
        self.propose_native(Command::Kafka { group: self.name.clone(), command }).await
    }

    pub(super) async fn propose_native(&self, command: Command) -> Result<Outcome, Error> {
        self.with_quorum(self.led.propose(&command)).await
    }

    /// Runs `step`, an operation that needs the coordinator's Raft quorum, with a timeout.
    /// Otherwise a leader that has lost its quorum would block the request until it detects the
    /// loss.
    pub(super) async fn with_quorum<T>(
        &self,
        step: impl Future<Output = Result<T, CommandError>>,
    ) -> Result<T, Error> {
        let result = timeout(QUORUM_TIMEOUT, step).await.unwrap_or(Err(CommandError::Unknown));
        result.map_err(|err| command_error(&self.led, &self.name, err))
    }

    /// Delays the response to a member's request until `poll`, called with the group's state,
    /// returns a value. The member cannot send heartbeats while it waits, so this function keeps
    /// the member's session alive. The group's rebalance timeout bounds the wait.
    pub(super) async fn park<T>(
        &self,
        member: &MemberId,
        poll: impl Fn(Option<&Group>) -> Result<Option<T>, Error>,
    ) -> Result<T, Error> {
        let mut changes = self.led.coordinator.changes_of(&self.name);
        let mut leadership = self.led.coordinator.leadership();
        let mut stopping = self.session.core.stopping.subscribe();
        loop {
            let now = *leadership.borrow_and_update();
            let leads = now.role == Role::Leader && now.term == self.led.leadership.term;
            if !leads || *stopping.borrow_and_update() {
                break;
            }
            // The member's permission may have been revoked during the wait.
            self.session.authorize(Operation::Read, Resource::Group(self.name.as_str()))?;
            self.record_heartbeat(member);
            changes.borrow_and_update();
            if let Some(answer) = self.read(&poll)? {
                return Ok(answer);
            }
            let woken = tokio::select! {
                biased;
                changed = changes.changed() => changed,
                changed = leadership.changed() => changed,
                changed = stopping.changed() => changed,
                () = sleep(KEEP_ALIVE_INTERVAL) => Ok(()),
            };
            // A closed channel means that the replica was removed.
            if woken.is_err() {
                break;
            }
        }
        Err(not_coordinator(&self.led.cluster, &self.name))
    }

    pub(super) fn record_heartbeat(&self, member: &MemberId) {
        let (id, term) = (self.led.coordinator.id(), self.led.leadership.term);
        self.session.core.sessions.record_heartbeat(id, term, &self.name, member);
        self.session
            .touch_consumer(Consumer::Member { group: self.name.as_str(), id: member.as_str() });
    }

    /// Runs `access` on the unreplicated state that the coordinator's leader keeps for Kafka
    /// clients, such as rebalance timers and pending member ids.
    pub(super) fn memory<T>(&self, access: impl FnOnce(&mut KafkaMemory) -> T) -> T {
        let (id, term) = (self.led.coordinator.id(), self.led.leadership.term);
        self.session.core.sessions.with_kafka(id, term, access)
    }

    /// Generates a member id as Kafka does: `prefix`, a dash and a random UUID.
    pub(super) fn new_member_id(&self, prefix: &str) -> MemberId {
        let prefix = truncate(prefix, ID_PREFIX_BYTES_MAX).replace(char::is_control, "");
        let id = format!("{prefix}-{}", self.session.core.env.random_uuid());
        MemberId::new(&id).expect("the id is short and has no control characters")
    }
}

/// Parses the id of an existing member. An invalid id is reported as an unknown member.
pub(super) fn known_member_id(id: &str) -> Result<MemberId, Error> {
    MemberId::new(id).map_err(|err| Error::new(ErrorCode::UnknownMemberId, err.to_string()))
}

/// Parses an instance id. Some clients send an empty one for a dynamic member.
pub(super) fn instance_id(id: Option<&str>) -> Result<Option<InstanceId>, Error> {
    let id = id.filter(|id| !id.is_empty());
    id.map(InstanceId::new).transpose().map_err(|err| invalid(err.to_string()))
}

pub(super) fn unknown_member(member: &MemberId) -> Error {
    let message = format!("the group has no member {member}: its session expired, or it left");
    Error::new(ErrorCode::UnknownMemberId, message)
}
