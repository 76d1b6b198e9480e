//! Keeps a client running while its token is being renewed.
//!
//! `UNAUTHENTICATED` is permanent, and stops a consumer. But if a token that can change has worked
//! before, the next one is probably only late. For the renewal timeout, the client therefore turns the
//! rejection into `REAUTHENTICATION_REQUIRED`, which every caller retries.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use tidelog_proto::v1;
use tidelog_types::ErrorCode;
use tidelog_types::sync::MutexExt;
use tokio::time::Instant;
use tonic::body::Body;
use tonic::codegen::http::{HeaderValue, Response};
use tonic::{Code, Status};

use super::Secret;
use crate::Error;
use crate::monitor::{EventKind, Reporter};

/// How soon a call is retried with the current token.
const RETRY_AFTER: Duration = Duration::from_millis(200);
/// How long the client repeats a rejection by itself. Brokers throttle failed logins.
const REJECTION_MEMORY: Duration = Duration::from_secs(1);

/// The credentials of a connected client.
pub(crate) struct Authorization {
    secret: Secret,
    renewal_timeout: Duration,
    reporter: Arc<Reporter>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The last header that a broker has accepted.
    accepted: Option<HeaderValue>,
    rejection: Option<Rejection>,
}

struct Rejection {
    header: HeaderValue,
    message: String,
    first: Instant,
    last: Instant,
}

impl Authorization {
    pub(crate) fn new(secret: Secret, renewal_timeout: Duration, reporter: Arc<Reporter>) -> Self {
        Self { secret, renewal_timeout, reporter, state: Mutex::default() }
    }

    /// Returns the header for a call that starts now. While a provider has no usable token, that is
    /// the last one that has worked.
    pub(crate) async fn header(&self) -> Result<HeaderValue, Error> {
        self.secret
            .header()
            .await
            .or_else(|error| self.state.locked().accepted.clone().ok_or(error))
    }

    /// Returns the response to a call with a token that has just been rejected.
    pub(crate) fn repeat_rejection(&self, header: &HeaderValue) -> Option<Response<Body>> {
        let state = self.state.locked();
        let is_recent =
            |it: &&Rejection| it.header == header && it.last.elapsed() < REJECTION_MEMORY;
        self.defer(state.rejection.as_ref().filter(is_recent)?)
    }

    /// Takes note of the response to a call with the header `sent`, and returns the response for
    /// the caller.
    pub(crate) async fn review(
        &self,
        sent: &HeaderValue,
        response: Response<Body>,
    ) -> Result<Response<Body>, Error> {
        let status = Status::from_header_map(response.headers());
        let Some(status) = status.filter(|status| status.code() == Code::Unauthenticated) else {
            self.accept(sent);
            return Ok(response);
        };
        let error = v1::Error::from_status(&status);
        if error.as_ref().is_some_and(|error| error.retriable) {
            return Ok(response);
        }
        if let Secret::Source(cache) = &self.secret {
            cache.reject(sent);
        }
        // The token may have been rotated and revoked while the request was on its way.
        if self.header().await? != sent {
            return Ok(retry("the token has changed", Duration::ZERO));
        }
        let message = error.map_or_else(|| status.message().to_owned(), |error| error.message);
        Ok(self.reject(sent, message).unwrap_or(response))
    }

    fn accept(&self, header: &HeaderValue) {
        let mut state = self.state.locked();
        if state.accepted.as_ref() != Some(header) {
            state.accepted = Some(header.clone());
        }
        if state.rejection.take().is_some() {
            self.reporter.resolve(EventKind::CredentialsRejected, None);
        }
    }

    fn reject(&self, header: &HeaderValue, message: String) -> Option<Response<Body>> {
        let (mut state, now) = (self.state.locked(), Instant::now());
        if state.accepted.is_none() || matches!(self.secret, Secret::Fixed(_)) {
            return None;
        }
        self.reporter.report(EventKind::CredentialsRejected, &message);
        let first = state.rejection.as_ref().map_or(now, |rejection| rejection.first);
        self.defer(state.rejection.insert(Rejection {
            header: header.clone(),
            message,
            first,
            last: now,
        }))
    }

    fn defer(&self, rejection: &Rejection) -> Option<Response<Body>> {
        let message = format!("waiting for a new token: {}", rejection.message);
        (rejection.first.elapsed() < self.renewal_timeout).then(|| retry(&message, RETRY_AFTER))
    }
}

fn retry(message: &str, after: Duration) -> Response<Body> {
    let error = v1::Error::new(ErrorCode::ReauthenticationRequired, message);
    Status::from(error.with_retry_after(after)).into_http()
}
