//! Proposes metadata changes to the controller, and waits for this broker to catch up with it.

use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{BoxFuture, FutureExt, TryFutureExt};
use tidelog_metadata::{Command, Outcome, decode_reply, encode_reply};
use tidelog_proto::v1::{CommandRequest, CommandResponse, Error};
use tidelog_raft::{CommandError, Metadata, Progress};
use tidelog_state::Rejection;
use tidelog_types::{ErrorCode, LogIndex, RaftGroupId};
use tokio::time::{Instant, sleep, timeout_at};
use tracing::debug;

use super::route::{LeaderCall, Policy, Repeat};
use super::{CATCH_UP_TIMEOUT, Cluster};
use crate::Limit;

/// The delay before a starting broker tries again to catch up.
const CATCH_UP_DELAY: Duration = Duration::from_millis(50);

/// Every command may be proposed twice. A rejected one is a response, so every error is transient.
const TO_CONTROLLER: Policy<'static> = Policy {
    repeat: Repeat::Idempotent,
    attempt_timeout: Some(Duration::from_secs(2)),
    is_transient: &|_| true,
    no_response: ErrorCode::RequestTimedOut,
};

impl Cluster {
    /// Proposes a command to the controller and waits until its effect is visible on this broker.
    pub async fn propose(&self, command: &Command, deadline: Instant) -> Result<Outcome, Error> {
        let request = CommandRequest { command: command.encode().into(), forward: false };
        let response = self.ask_controller(&request, deadline).await?;
        let reply = decode_reply(&response.reply)
            .map_err(|err| Error::new(ErrorCode::UnknownServerError, err.to_string()))?;
        let outcome = reply.map_err(|rejection| self.rejected(rejection))?;
        self.reach(LogIndex(response.applied), deadline).await?;
        Ok(outcome)
    }

    /// Converts the rejection of a metadata change, and reports it if a table is full.
    pub fn rejected(&self, rejection: Rejection) -> Error {
        if rejection.is_at_limit() {
            self.limits.report(Limit::Metadata, Some(&rejection.message));
        }
        rejected(rejection)
    }

    /// Waits until all metadata changes committed before this call are visible on this broker.
    ///
    /// One request to the controller serves all callers that arrived before it was sent, so that
    /// lookups of nonexistent topics cannot flood the controller.
    pub async fn catch_up(&self, deadline: Instant) -> Result<(), Error> {
        let called = Instant::now();
        let timed_out =
            |_| Error::new(ErrorCode::RequestTimedOut, "timed out refreshing the metadata");
        let mut caught_up = timeout_at(deadline, self.caught_up.lock()).await.map_err(timed_out)?;
        if caught_up.is_some_and(|began| began >= called) {
            return Ok(());
        }
        let began = Instant::now();
        self.reach(self.read_index(deadline).await?, deadline).await?;
        *caught_up = Some(began);
        Ok(())
    }

    /// [`Cluster::catch_up`] with the default timeout.
    pub async fn refresh(&self) -> Result<(), Error> {
        self.catch_up(Instant::now() + CATCH_UP_TIMEOUT).await
    }

    /// Catches up with the metadata changes made while this broker was down, retrying forever. The
    /// broker is not ready until this completes.
    pub(crate) async fn catch_up_after_start(&self) {
        if self.machine_changes().wait_for(|machine| machine.cluster().is_some()).await.is_err() {
            return;
        }
        // Don't call `catch_up`, because it lets only one caller at a time contact the controller.
        // While there is no quorum, client requests that call it would have to wait behind these
        // retries.
        let attempt =
            |deadline| async move { self.reach(self.read_index(deadline).await?, deadline).await };
        while let Err(error) = attempt(Instant::now() + CATCH_UP_TIMEOUT).await {
            debug!(error.message, "the broker has not caught up with the metadata yet");
            sleep(CATCH_UP_DELAY).await;
        }
        self.has_caught_up.store(true, Ordering::Release);
    }

    /// Like [`Cluster::catch_up`], but waits only for the in-memory metadata, and not for its copy
    /// on disk (the view), which a full disk can block.
    pub async fn catch_up_in_memory(&self, deadline: Instant) -> Result<(), Error> {
        let read_index = self.read_index(deadline).await?;
        let timed_out =
            || Error::new(ErrorCode::RequestTimedOut, "timed out refreshing the metadata");
        let applied = timeout_at(deadline, self.applied(read_index)).await;
        applied.unwrap_or(false).then_some(()).ok_or_else(timed_out)
    }

    /// Returns a read index: a log index, confirmed by a quorum, that covers all changes committed
    /// before this call.
    async fn read_index(&self, deadline: Instant) -> Result<LogIndex, Error> {
        let request = CommandRequest { command: Bytes::new(), forward: false };
        Ok(LogIndex(self.ask_controller(&request, deadline).await?.applied))
    }

    /// Waits until the entry at `index` is applied. Returns `false` if the replica has stopped.
    pub async fn applied(&self, index: LogIndex) -> bool {
        // Wait on Raft's applied index, not on the index stored in the in-memory metadata. A no-op
        // entry does not update that metadata, so its index may not reach `index` until the next
        // real change.
        let at = |progress: &Progress| progress.applied.is_some_and(|at| at.index >= index);
        self.metadata.progress().wait_for(at).await.is_ok()
    }

    async fn reach(&self, index: LogIndex, deadline: Instant) -> Result<(), Error> {
        let shown = async {
            if !self.applied(index).await {
                return false;
            }
            // The in-memory metadata now has all changes up to `index`. Wait until the view, the
            // copy that describe calls read, has them too.
            if let Some(changed) = self.machine().applied() {
                self.view.reach(changed.index).await;
            }
            true
        };
        // The change is committed, but describe calls on this broker may not show it yet.
        let message = "timed out waiting for this broker to apply the latest metadata";
        let timed_out = || Error::new(ErrorCode::RequestTimedOut, message);
        timeout_at(deadline, shown).await.unwrap_or(false).then_some(()).ok_or_else(timed_out)
    }

    /// Sends a request to the controller. The future is boxed, because nearly every call contains it.
    pub(crate) fn ask_controller<'a>(
        &'a self,
        request: &'a CommandRequest,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<CommandResponse, Error>> {
        let failed = |problem: String| Error::new(ErrorCode::RequestTimedOut, problem);
        let call = LeaderCall::new(self, RaftGroupId::METADATA, TO_CONTROLLER, deadline);
        let response = call.send_or(request, move || async move {
            self.controller().ok_or_else(|| failed("no leader is elected".to_owned()))?;
            execute(&self.metadata, request).await.map_err(|err| failed(err.to_string()))
        });
        let explain =
            |error: Error| format!("request to the metadata leader failed: {}", error.message);
        response.map_err(move |error| failed(explain(error))).boxed()
    }
}

/// Converts the metadata's rejection of a command to the error for the client.
pub fn rejected(refusal: Rejection) -> Error {
    Error::new(refusal.code, refusal.message)
}

/// The error for an outcome that does not match the proposed command, which is a bug.
pub(crate) fn unexpected(outcome: &Outcome) -> Error {
    let message = format!("unexpected response from the metadata leader: {outcome:?}");
    Error::new(ErrorCode::UnknownServerError, message)
}

/// Executes a request on the controller.
pub(crate) async fn execute(
    metadata: &Metadata,
    request: &CommandRequest,
) -> Result<CommandResponse, CommandError> {
    let reply = if request.command.is_empty() {
        metadata.linearize().await?;
        Bytes::new()
    } else {
        let command = Command::decode(&request.command).map_err(|_| CommandError::Unknown)?;
        let permitted = metadata.view().borrow().permits(&command);
        let proposed = match permitted {
            Ok(()) => metadata.propose(&command).await,
            Err(refusal) => Err(refusal.into()),
        };
        match proposed {
            Ok(outcome) => encode_reply(&Ok(outcome)).into(),
            Err(CommandError::Refused(refusal)) => encode_reply(&Err(refusal)).into(),
            Err(other) => return Err(other),
        }
    };
    let applied = metadata.view().borrow().applied().map_or(LogIndex::ZERO, |at| at.index);
    Ok(CommandResponse { reply, applied: applied.0 })
}
