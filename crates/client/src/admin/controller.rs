//! Sends metadata changes to the controller, with retries and redirects.

use std::time::Duration;

use futures_util::{FutureExt, TryFutureExt};
use tidelog_proto::v1::admin_service_client::AdminServiceClient;
use tidelog_types::{ErrorCode, Kind};
use tokio::time::{Instant, sleep};

use super::{Admin, ResponseFuture, ResultsFuture, admin, pending_items};
use crate::Error;
use crate::cluster::{ANY_BROKER, AnyMessage, Backoff, Channel, best_error};

/// How long the client waits for one broker to respond before it tries the next broker.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);

/// Sends one attempt of a change of any type, for [`Admin::at_controller`].
type AnyChange<'a> = dyn Fn(Channel, &[usize], u32) -> ResultsFuture<AnyMessage> + Sync + 'a;

impl Admin {
    /// Sends an idempotent metadata change to the controller, and returns its single result. It
    /// retries like [`Admin::at_controller`].
    pub(super) async fn change<R>(
        &self,
        call: impl Fn(AdminServiceClient<Channel>, u32) -> ResponseFuture<R> + Sync,
    ) -> Result<R, Error>
    where
        R: Send + 'static,
    {
        self.change_over(|channel, timeout_ms| call(admin(channel), timeout_ms)).await
    }

    /// Like [`Admin::change`], but passes `call` the gRPC channel, so that it can use a service
    /// other than the admin service.
    pub(super) async fn change_over<R: Send + 'static>(
        &self,
        call: impl Fn(Channel, u32) -> ResponseFuture<R> + Sync,
    ) -> Result<R, Error> {
        let call = |channel, _: &[usize], timeout_ms| {
            let response = call(channel, timeout_ms);
            response.map_ok(|response| response.map(|it| vec![AnyMessage::new(it)])).boxed()
        };
        self.change_one(&call).await.map(AnyMessage::restore)
    }

    async fn change_one(&self, call: &AnyChange<'_>) -> Result<AnyMessage, Error> {
        let mut results = self.at_controller(1, call, |response, _| Ok(response)).await?;
        results
            .pop()
            .unwrap_or_else(|| Err(Error::protocol(ANY_BROKER, "it lacks the request's result")))
    }

    /// Sends a metadata change to the controller. The request can hold several items, such as
    /// topics. Items that fail with a retriable error are sent again.
    ///
    /// Any broker can forward the request, so the client tries the brokers in turn and follows
    /// redirects. It never asks two brokers at once: the slower request would be rejected because
    /// the change was already made.
    ///
    /// `items` is the number of items. `call` sends the items with the given indexes. `read`
    /// converts one item's result. Its second argument is true if an earlier attempt got no
    /// response, and so may already have made the change.
    pub(super) async fn at_controller<R: Send + 'static, T>(
        &self,
        items: usize,
        call: impl Fn(Channel, &[usize], u32) -> ResultsFuture<R>,
        read: impl Fn(R, bool) -> Result<T, Error>,
    ) -> Result<Vec<Result<T, Error>>, Error> {
        let deadline = Instant::now() + self.cluster.request_timeout();
        let mut backoff = Backoff::long();
        let mut results = (0..items).map(|_| None).collect::<Vec<Option<Result<T, Error>>>>();
        let mut addresses = self.cluster.addresses(None).into_iter().cycle();
        let (mut hint, mut maybe_applied, mut failed) = (None, false, Vec::new());
        loop {
            let pending = pending_items(&results);
            let left = deadline.saturating_duration_since(Instant::now()).min(ATTEMPT_TIMEOUT);
            let timeout_ms = u32::try_from(left.as_millis()).unwrap_or(u32::MAX).max(1);
            let send = |channel| call(channel, &pending, timeout_ms);
            let Some(address) = hint.take().or_else(|| addresses.next()) else { break };
            if pending.is_empty() {
                break;
            }
            let error = match self.cluster.request(&address, left, send).await {
                Ok(responses) => {
                    for (at, response) in pending.iter().zip(responses) {
                        results[*at] = Some(read(response, maybe_applied));
                    }
                    let mut errors = results.iter().flatten().filter_map(|it| it.as_ref().err());
                    match errors.find(|error| error.is_retriable()) {
                        Some(error) => error.clone(),
                        None => break,
                    }
                }
                Err(error) if error.is_retriable() => {
                    // A broker also ends a call that is under way to ask for reauthentication.
                    maybe_applied |=
                        !matches!(error, Error::Refused(_) | Error::WrongAddress { .. })
                            || error.code() == Some(ErrorCode::ReauthenticationRequired);
                    failed.retain(|(tried, _)| *tried != address);
                    failed.push((address, error.clone()));
                    error
                }
                Err(error) => return Err(error),
            };
            let pause = backoff.next().max(error.retry_after());
            if Instant::now() + pause >= deadline {
                break;
            }
            hint = self.controller_hint(&error);
            sleep(pause).await;
        }
        if results.iter().all(Option::is_none) && !failed.is_empty() {
            return Err(best_error(failed));
        }
        let missing = || Err(Error::protocol(ANY_BROKER, "it lacks a requested topic"));
        Ok(results.into_iter().map(|result| result.unwrap_or_else(missing)).collect())
    }

    fn controller_hint(&self, error: &Error) -> Option<String> {
        let Error::Refused(rejection) = error else { return None };
        if rejection.kind() != Kind::Redirect {
            return None;
        }
        let hint = rejection.leader.as_ref()?;
        let known = hint.known_address().map(str::to_owned);
        known.or_else(|| self.cluster.metadata().broker_address(hint.broker()))
    }
}
