//! The one loop that calls the leader of a Raft group, and retries through a failover.
//!
//! A feature describes its call with a [`Policy`], and says how to make one attempt, locally or on
//! another broker. The loop owns the rest: the choice of the broker, the timeouts, the backoff and
//! `maybe_written`.
//!
//! # Invariants
//!
//! - A call with [`Repeat::Never`] is attempted again only while no attempt can have taken effect.
//! - Once an attempt of a write may have taken effect, every later error has `maybe_written`.
//! - A call that another broker has forwarded is attempted once, locally. That broker retries it.

use std::future::pending;
use std::time::Duration;

use tidelog_types::{BrokerId, ErrorCode, Kind, RaftGroupId};
use tokio::time::{Instant, timeout_at};

use super::Cluster;
use super::forward::{ForwardError, Rpc};
use crate::Error;
use crate::limits::Backoff;

/// Extra time after a forwarded request's own timeout, so that the leader's error can arrive.
const GRACE: Duration = Duration::from_millis(200);

/// Whether a call may be repeated after an attempt whose outcome is unknown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Repeat {
    /// Yes, because it changes nothing.
    Read,
    /// Yes, because a second attempt has no further effect.
    Idempotent,
    /// No, because it would write twice.
    Never,
}

/// How one kind of call is retried.
#[derive(Clone, Copy, derive_more::Debug)]
#[debug("Policy {{ .. }}")]
pub struct Policy<'a> {
    /// When the call may be sent again.
    pub repeat: Repeat,
    /// The timeout of one forwarded attempt, so that a frozen leader cannot use up the whole
    /// deadline. Without one, an attempt lasts until the deadline.
    pub attempt_timeout: Option<Duration>,
    /// Whether another attempt can succeed after this error.
    pub is_transient: &'a (dyn Fn(&Error) -> bool + Sync),
    /// The protocol's error code for a leader that does not respond.
    pub no_response: ErrorCode,
}

/// One call to the leader of a Raft group.
#[derive(Clone, Copy, derive_more::Debug)]
#[debug("LeaderCall {{ group: {group:?}, .. }}")]
pub struct LeaderCall<'a> {
    pub(crate) cluster: &'a Cluster,
    /// The Raft group whose leader is called.
    pub group: RaftGroupId,
    policy: Policy<'a>,
    pub(crate) deadline: Instant,
    hold: Duration,
    local_extension: Duration,
    may_forward: bool,
}

/// One attempt of a [`LeaderCall`].
#[derive(derive_more::Debug)]
#[debug("Attempt {{ .. }}")]
pub struct Attempt<'a> {
    /// The leader, if it is another broker. Otherwise the attempt is local, and must fail unless this
    /// broker leads.
    pub remote: Option<Remote<'a>>,
    /// Whether an earlier attempt may have taken effect.
    pub(crate) maybe_written: bool,
}

/// The broker that an attempt goes to.
#[derive(derive_more::Debug)]
#[debug("Remote {{ .. }}")]
pub struct Remote<'a> {
    call: LeaderCall<'a>,
    broker: BrokerId,
    ends: Instant,
}

/// Why an attempt has failed.
#[derive(Debug)]
pub(crate) enum Failure {
    Transient(Error),
    Final(Error),
}

impl<'a> LeaderCall<'a> {
    /// A call that is not retried after `deadline`.
    pub const fn new(
        cluster: &'a Cluster,
        group: RaftGroupId,
        policy: Policy<'a>,
        deadline: Instant,
    ) -> Self {
        Self {
            cluster,
            group,
            policy,
            deadline,
            hold: Duration::ZERO,
            local_extension: Duration::ZERO,
            may_forward: true,
        }
    }

    /// Extends each attempt by the time for which the leader may hold the call, as in a long poll.
    pub const fn held_for(self, hold: Duration) -> Self {
        Self { hold, ..self }
    }

    /// Extends a local attempt by the time for which it may wait for this broker's disk and CPU.
    pub(crate) const fn extended_locally_by(self, local_extension: Duration) -> Self {
        Self { local_extension, ..self }
    }

    /// Gives each attempt `timeout`, even beyond the deadline, which then only ends the retries.
    pub(crate) const fn with_full_attempts(mut self, timeout: Duration) -> Self {
        self.policy.attempt_timeout = Some(Duration::ZERO);
        self.held_for(timeout)
    }

    /// Sets whether the call may go to another broker, and so whether a retry can help.
    pub(crate) const fn forwarding(self, may_forward: bool) -> Self {
        Self { may_forward, ..self }
    }

    /// Makes attempts until one succeeds or fails for good. Otherwise returns the last error.
    pub async fn run<T, F: Future<Output = Result<T, Error>>>(
        self,
        attempt: impl Fn(Attempt<'a>) -> F,
    ) -> Result<T, Error> {
        let attempt = &attempt;
        let next = |previous: Option<&Error>| {
            let maybe_written = previous.is_some_and(|error| error.maybe_written);
            assert!(!maybe_written || self.policy.repeat == Repeat::Idempotent, "an unsafe repeat");
            let redirect = previous.filter(|error| error.error_code() == Ok(ErrorCode::NotLeader));
            let hint = redirect.and_then(|error| Some(error.leader.as_ref()?.broker()));
            self.attempt(hint, move |remote| attempt(Attempt { remote, maybe_written }))
        };
        self.cluster.retry(self.deadline, next).await
    }

    /// Like [`LeaderCall::run`], for a `request` that is forwarded as it is. `local` serves it here.
    pub async fn send_or<R: Rpc, F: Future<Output = Result<R::Response, Error>>>(
        self,
        request: &R,
        local: impl Fn() -> F,
    ) -> Result<R::Response, Error> {
        let local = &local;
        let response = self.run(|attempt| async move {
            match attempt.remote {
                Some(leader) => leader.send(request).await,
                None => local().await,
            }
        });
        response.await
    }

    /// Makes one attempt. A broker that has refused the last one may know a newer leader, `hint`.
    async fn attempt<T, F: Future<Output = Result<T, Error>>>(
        self,
        hint: Option<BrokerId>,
        attempt: impl FnOnce(Option<Remote<'a>>) -> F,
    ) -> Result<T, Failure> {
        let known = self.leader();
        let target = hint.or(known);
        let remote = target.filter(|broker| self.may_forward && *broker != self.cluster.me.broker);
        let grace = if remote.is_some() { GRACE } else { self.local_extension };
        let attempt = attempt(remote.map(|broker| self.remote(broker)));
        let error = tokio::select! {
            biased;
            result = timeout_at(self.deadline + self.hold + grace, attempt) => match result {
                Ok(Ok(response)) => return Ok(response),
                Ok(Err(error)) => error,
                Err(_) => self.no_response("timed out"),
            },
            // A frozen leader neither responds nor closes the connection.
            () = self.leader_changes(known, target), if self.may_abandon() => {
                let error = self.without_false_doubt(self.no_response("another broker leads now"));
                return Err(Failure::Transient(error));
            }
        };
        Err(self.policy.classify(self.without_false_doubt(error), self.may_forward))
    }

    fn remote(self, broker: BrokerId) -> Remote<'a> {
        let own_end = self.policy.attempt_timeout.map(|timeout| Instant::now() + timeout);
        let ends = own_end.map_or(self.deadline, |end| end.min(self.deadline)) + self.hold;
        Remote { call: self, broker, ends }
    }

    /// A held call is not abandoned, because its deadline may have passed while it was waiting.
    fn may_abandon(&self) -> bool {
        self.may_forward && self.policy.repeat != Repeat::Never && self.hold.is_zero()
    }

    fn leader(&self) -> Option<BrokerId> {
        let leader = match self.group {
            RaftGroupId::METADATA => self.cluster.controller(),
            group => self.cluster.leader_of(group).map(|(leader, _)| leader),
        };
        leader.map(|leader| leader.broker)
    }

    /// Completes once the leader is neither `known` nor `target`.
    async fn leader_changes(&self, known: Option<BrokerId>, target: Option<BrokerId>) {
        let is_other = |leader| leader != known && leader != target;
        if target.is_some() && self.group == RaftGroupId::METADATA {
            let mut leadership = self.cluster.metadata.leadership();
            while leadership.changed().await.is_ok() {
                if self.leader().is_some_and(|leader| is_other(Some(leader))) {
                    return;
                }
            }
        } else if target.is_some() {
            // Every new leader reports to the controller, so it is enough to watch the metadata.
            let mut metadata = self.cluster.machine_changes();
            while metadata.changed().await.is_ok() {
                if is_other(self.leader()) {
                    return;
                }
            }
        }
        pending().await
    }

    fn no_response(&self, reason: &str) -> Error {
        let message = format!("the leader did not respond: {reason}");
        Error::new(self.policy.no_response, message).with_maybe_written(true)
    }

    /// Clears `maybe_written` if the call is a read.
    fn without_false_doubt(&self, error: Error) -> Error {
        let maybe_written = error.maybe_written && self.policy.repeat != Repeat::Read;
        error.with_maybe_written(maybe_written)
    }
}

impl Policy<'_> {
    fn classify(&self, error: Error, may_forward: bool) -> Failure {
        let is_safe = !error.maybe_written || self.repeat != Repeat::Never;
        if may_forward && is_safe && (self.is_transient)(&error) {
            Failure::Transient(error)
        } else {
            Failure::Final(error)
        }
    }
}

impl Remote<'_> {
    /// Sends a request to the leader.
    pub async fn send<R: Rpc>(&self, request: &R) -> Result<R::Response, Error> {
        self.send_until(request, self.ends).await
    }

    /// Sends the request that `build` makes from the attempt's timeout in milliseconds.
    pub async fn send_with_timeout<R: Rpc>(
        &self,
        build: impl FnOnce(u32) -> R,
    ) -> Result<R::Response, Error> {
        let left_ms = u32::try_from((self.ends - Instant::now()).as_millis()).unwrap_or(u32::MAX);
        self.send_until(&build(left_ms.max(1)), self.ends + GRACE).await
    }

    async fn send_until<R: Rpc>(&self, request: &R, end: Instant) -> Result<R::Response, Error> {
        let Self { call, broker, .. } = self;
        let response = call.cluster.forward(*broker, request, end - Instant::now()).await;
        let no_response = |reason| call.no_response(&format!("broker {broker}: {reason}"));
        response.map_err(|err: ForwardError| err.or_else(no_response))
    }
}

impl Cluster {
    /// Repeats `attempt` after transient failures, and passes it the previous error. A call that
    /// goes to several leaders at once uses this directly.
    pub(crate) async fn retry<T, F: Future<Output = Result<T, Failure>>>(
        &self,
        deadline: Instant,
        attempt: impl FnMut(Option<&Error>) -> F,
    ) -> Result<T, Error> {
        // A stopping broker no longer learns of new leaders, so the call would only stall.
        retry(deadline, || *self.stopping.borrow(), attempt).await
    }
}

async fn retry<T, F: Future<Output = Result<T, Failure>>>(
    deadline: Instant,
    is_stopping: impl Fn() -> bool,
    mut attempt: impl FnMut(Option<&Error>) -> F,
) -> Result<T, Error> {
    let mut backoff = Backoff::default();
    let mut previous = None;
    loop {
        let (mut error, is_final) = match attempt(previous.as_ref()).await {
            Ok(response) => return Ok(response),
            Err(Failure::Transient(error)) => (error, false),
            Err(Failure::Final(error)) => (error, true),
        };
        error.maybe_written |= previous.is_some_and(|previous| previous.maybe_written);
        if is_final || is_stopping() || !backoff.wait(deadline).await {
            return Err(error);
        }
        previous = Some(error);
    }
}

/// Whether a partition's leader, or its successor, may accept the call soon. An exhausted limit does
/// not count, because the client must slow down. Neither does corruption, whose repair takes long.
pub fn is_temporary(error: &Error) -> bool {
    error.error_code().map_or(error.retriable, |code| {
        matches!(code.kind(), Kind::Retry | Kind::Redirect) && code != ErrorCode::ResourceExhausted
    })
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn lost() -> Error {
        Error::new(ErrorCode::RequestTimedOut, "lost")
    }

    fn not_leader() -> Error {
        Error::new(ErrorCode::NotLeader, "not the leader")
    }

    fn is_retried(repeat: Repeat, error: Error, may_forward: bool) -> bool {
        let no_response = ErrorCode::RequestTimedOut;
        let policy =
            Policy { repeat, attempt_timeout: None, is_transient: &is_temporary, no_response };
        matches!(policy.classify(error, may_forward), Failure::Transient(_))
    }

    #[test]
    fn a_write_with_an_unknown_outcome_is_repeated_only_if_it_is_idempotent() {
        assert!(!is_retried(Repeat::Never, lost(), true));
        assert!(is_retried(Repeat::Never, lost().with_maybe_written(false), true));
        assert!(is_retried(Repeat::Idempotent, lost(), true));
    }

    #[test]
    fn a_forwarded_call_an_exhausted_limit_and_corruption_are_not_retried() {
        let corrupt = Error { retriable: true, ..Error::new(ErrorCode::CorruptMessage, "bad CRC") };
        assert!(!is_retried(Repeat::Read, corrupt, true));
        assert!(is_retried(Repeat::Read, not_leader(), true));
        assert!(!is_retried(Repeat::Read, not_leader(), false));
        assert!(!is_retried(Repeat::Read, Error::new(ErrorCode::ResourceExhausted, "busy"), true));
    }

    #[tokio::test(start_paused = true)]
    async fn a_lost_response_marks_every_later_error() {
        let invalid = Failure::Final(crate::invalid("bad"));
        let mut failures =
            [Failure::Transient(lost()), Failure::Transient(not_leader()), invalid].into_iter();
        let attempt = |_: Option<&Error>| ready(Err::<(), _>(failures.next().unwrap()));
        let error = retry(Instant::now() + SECOND, || false, attempt).await.unwrap_err();
        assert_eq!(
            (error.error_code(), error.maybe_written),
            (Ok(ErrorCode::InvalidRequest), true)
        );
    }

    #[tokio::test(start_paused = true)]
    async fn retries_end_at_the_deadline_or_when_the_broker_stops() {
        let attempt = |_: Option<&Error>| ready(Err::<(), _>(Failure::Transient(not_leader())));
        let began = Instant::now();
        assert_eq!(retry(began + SECOND, || true, attempt).await, Err(not_leader()));
        assert_eq!(began.elapsed(), Duration::ZERO);
        assert_eq!(retry(began + SECOND, || false, attempt).await, Err(not_leader()));
        assert!((SECOND * 9 / 10..SECOND).contains(&began.elapsed()));
    }
}
