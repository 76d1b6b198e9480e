//! Sends requests to the security service, and decides which failures are safe to retry.

use std::error::Error as _;
use std::time::Duration;

use futures_util::TryFutureExt;
use tidelog_proto::v1;
use tidelog_proto::v1::security_service_client::SecurityServiceClient;
use tidelog_types::ErrorCode;
use tokio::time::{Instant, sleep};
use tonic::{Code, ConnectError, Status};

use super::Security;
use crate::Error;
use crate::cluster::{
    ANY_BROKER, Backoff, Channel, OldBrokers, PendingResponse, RESPONSE_BYTES_MAX, best_error,
};

/// How long the client waits for one broker to make a change. It covers a controller election and
/// the wait for the other brokers to confirm.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) type Stub = SecurityServiceClient<Channel>;

/// What to do after an attempt that may have made the change although it failed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum IfUnknown {
    /// Send the request again, because a second execution changes nothing.
    Retry,
    /// Return the error, because a second execution would create a duplicate.
    Fail,
}

/// The response to a change.
pub(super) struct Changed<T> {
    pub(super) response: T,
    /// Whether an earlier attempt may have made the change.
    pub(super) maybe_repeated: bool,
}

impl Security {
    /// Sends a request that changes nothing to any broker.
    pub(super) async fn read<Q: Clone + Send + Sync, T: Send + 'static, F: PendingResponse<T>>(
        &self,
        request: Q,
        call: impl Fn(Stub, Q) -> F + Send + Sync,
    ) -> Result<T, Error> {
        let old_brokers = OldBrokers::among(self.cluster.addresses(None).len());
        let call = |channel| call(stub(channel), request.clone()).map_err(old_brokers.observer());
        self.cluster.request_any(self.cluster.request_timeout(), call).await
    }

    /// Sends a change that is safe to repeat.
    pub(super) async fn change<Q: Clone + Send + Sync, T: Send + 'static, F: PendingResponse<T>>(
        &self,
        request: Q,
        call: impl Fn(Stub, Q) -> F + Send + Sync,
    ) -> Result<T, Error> {
        Ok(self.change_with(IfUnknown::Retry, request, call).await?.response)
    }

    /// Sends a change to one broker at a time. Each broker forwards it to the controller.
    pub(super) async fn change_with<
        Q: Clone + Send + Sync,
        T: Send + 'static,
        F: PendingResponse<T>,
    >(
        &self,
        if_unknown: IfUnknown,
        request: Q,
        call: impl Fn(Stub, Q) -> F + Send + Sync,
    ) -> Result<Changed<T>, Error> {
        let deadline = Instant::now() + self.cluster.request_timeout();
        let addresses = self.cluster.addresses(None);
        let old_brokers = OldBrokers::among(addresses.len());
        let (mut backoff, mut failed, mut maybe_repeated) = (Backoff::long(), Vec::new(), false);
        for address in addresses.iter().cycle() {
            let mut is_unknown = true;
            let record = |status: &Status| is_unknown = may_have_run(status);
            let send = |channel| {
                call(stub(channel), request.clone())
                    .inspect_err(record)
                    .map_err(old_brokers.observer())
            };
            let left = deadline.saturating_duration_since(Instant::now()).min(ATTEMPT_TIMEOUT);
            let error = match self.cluster.request(address, left, send).await {
                Ok(response) => return Ok(Changed { response, maybe_repeated }),
                Err(error) => error,
            };
            if !error.is_retriable() {
                return Err(with_outcome(error, maybe_repeated));
            }
            maybe_repeated |= is_unknown;
            if maybe_repeated && if_unknown == IfUnknown::Fail {
                return Err(with_outcome(error, true));
            }
            let pause = backoff.next().max(error.retry_after());
            failed.retain(|(tried, _)| tried != address);
            failed.push((address.clone(), error));
            if Instant::now() + pause >= deadline {
                break;
            }
            sleep(pause).await;
        }
        Err(with_outcome(best_error(failed), maybe_repeated))
    }
}

pub(super) fn stub(channel: Channel) -> Stub {
    SecurityServiceClient::new(channel).max_decoding_message_size(RESPONSE_BYTES_MAX)
}

/// Returns whether a call that failed with `status` may have taken effect.
fn may_have_run(status: &Status) -> bool {
    if let Some(error) = v1::Error::from_status(status) {
        // A broker ends an open call when its credential is revoked, perhaps by that very call.
        return error.maybe_written
            || error.error_code() == Ok(ErrorCode::ReauthenticationRequired);
    }
    let mut causes = std::iter::successors(status.source(), |&cause| cause.source());
    status.code() != Code::Unimplemented && !causes.any(|cause| cause.is::<ConnectError>())
}

/// Tells the caller if the change may have been made despite a broker's rejection.
fn with_outcome(mut error: Error, is_unknown: bool) -> Error {
    if let (Error::Refused(rejection), true) = (&mut error, is_unknown) {
        rejection.maybe_written = true;
        rejection.message.push_str("; an interrupted attempt may have made the change");
    }
    error
}

/// Converts an optional field of a request. In the protocol, an empty text means "all" or "the
/// default", so passing on an empty text would widen the request.
pub(super) fn non_empty(field: &str, text: Option<&str>) -> Result<String, Error> {
    match text {
        Some("") => Err(crate::settings::invalid(field, "", "must not be empty")),
        text => Ok(text.unwrap_or_default().to_owned()),
    }
}

pub(super) fn invalid_response(reason: impl Into<String>) -> Error {
    Error::protocol(ANY_BROKER, reason)
}
