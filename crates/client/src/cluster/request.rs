//! Sends a request to one broker, or to whichever broker responds first.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tidelog_proto::NOT_READY_HEADER;
use tidelog_types::ErrorCode;
use tidelog_types::sync::MutexExt;
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};
use tonic::Response;

use super::erased::{AnyCall, AnyMessage, AnyResponse, PendingResponse, erase};
use super::{Backoff, Channel, Cluster, Timeouts, best_error};
use crate::Error;

/// How long to wait for a broker before sending the same request to the next one as well.
const HEDGE_DELAY: Duration = Duration::from_millis(150);

/// How long to wait for a better response after one from a broker that says it is not ready. Such a
/// broker's metadata may be stale, so the client prefers a response from a ready broker.
const READY_BROKER_TIMEOUT: Duration = Duration::from_secs(1);

/// A connection is replaced if it has received nothing while a call waited this long.
const SILENCE_MIN: Duration = Duration::from_millis(450);

impl Cluster {
    /// Sends a request to the broker at `address`, with a timeout of `within`.
    pub(crate) async fn request<T: Send + 'static, F: PendingResponse<T>>(
        &self,
        address: &str,
        within: Duration,
        call: impl FnOnce(Channel) -> F,
    ) -> Result<T, Error> {
        self.send(address, Timeouts::only(within), call).await
    }

    /// Like [`Cluster::request`], for a short timeout that is not the caller's own. It is extended by
    /// the time that the network takes.
    pub(crate) async fn attempt<T: Send + 'static, F: PendingResponse<T>>(
        &self,
        address: &str,
        base: Duration,
        call: impl FnOnce(Channel) -> F,
    ) -> Result<T, Error> {
        self.send(
            address,
            Timeouts { per_broker: base, total: self.request_timeout().max(base) },
            call,
        )
        .await
    }

    async fn send<T: Send + 'static, F: PendingResponse<T>>(
        &self,
        address: &str,
        timeouts: Timeouts,
        call: impl FnOnce(Channel) -> F,
    ) -> Result<T, Error> {
        let channel = self.control(address)?;
        let response = erase(call(channel.clone()));
        Ok(self.receive(&channel, timeouts, response).await?.into_inner().restore())
    }

    /// Like [`Cluster::request`] with the request timeout, but sends the request again if the
    /// broker throttles it or asks for reauthentication.
    pub(crate) async fn request_at<T: Send + 'static, F: PendingResponse<T>>(
        &self,
        address: &str,
        call: impl Fn(Channel) -> F + Sync,
    ) -> Result<T, Error> {
        self.retry_at(address, &|channel| erase(call(channel))).await.map(AnyMessage::restore)
    }

    /// Sends a request to one broker, and also to the next one whenever an attempt fails or is
    /// slow. Returns the first response or non-retriable error.
    ///
    /// A broker can mark its response with a "not ready" header, which means that its metadata may
    /// be stale. Such a response is used only if no ready broker responds.
    pub(crate) async fn request_any<T: Send + 'static, F: PendingResponse<T>>(
        &self,
        within: Duration,
        call: impl Fn(Channel) -> F + Sync,
    ) -> Result<T, Error> {
        self.retry_any(within, &|channel| erase(call(channel))).await.map(AnyMessage::restore)
    }

    async fn retry_at(&self, address: &str, call: &AnyCall<'_>) -> Result<AnyMessage, Error> {
        let attempt = |left| self.call(address, Timeouts::only(left), call);
        while_deferred(self.request_timeout(), attempt).await.map(Response::into_inner)
    }

    async fn retry_any(&self, within: Duration, call: &AnyCall<'_>) -> Result<AnyMessage, Error> {
        let (deadline, id) = (Instant::now() + within, self.id());
        let attempt = |left| while_deferred(left, |left| self.hedge(left, call));
        let response = attempt(within).await;
        if matches!(response, Err(Error::Unreachable { .. }))
            && timeout_at(deadline, self.binding.has_switched_from(&id)).await == Ok(true)
        {
            return attempt(deadline.saturating_duration_since(Instant::now())).await;
        }
        response
    }

    /// Asks each broker at most once, for [`Cluster::request_any`].
    async fn hedge(&self, within: Duration, call: &AnyCall<'_>) -> Result<AnyMessage, Error> {
        let deadline = Instant::now() + within;
        let mut addresses = self.addresses(None).into_iter();
        let mut in_flight = FuturesUnordered::new();
        let mut failed = Vec::new();
        let (mut fallback, mut fallback_at) = (None, deadline);
        loop {
            if let Some(address) = addresses.next() {
                let left = deadline.saturating_duration_since(Instant::now());
                in_flight.push(async move {
                    let result = self.call(&address, Timeouts::only(left), call).await;
                    (address, result)
                });
            } else if in_flight.is_empty() {
                self.note_failures(&failed);
                return fallback.ok_or_else(|| best_error(failed));
            }
            let (address, result) = tokio::select! {
                biased;
                Some(finished) = in_flight.next() => finished,
                () = sleep_until(fallback_at), if fallback.is_some() => {
                    return fallback.ok_or_else(|| best_error(failed));
                }
                () = sleep(HEDGE_DELAY), if addresses.len() > 0 => continue,
            };
            match result {
                Err(error) if error.is_retriable() => failed.push((address, error)),
                Ok(response) if response.metadata().contains_key(NOT_READY_HEADER) => {
                    fallback_at = fallback_at.min(Instant::now() + READY_BROKER_TIMEOUT);
                    fallback.get_or_insert(response.into_inner());
                }
                result => return result.map(Response::into_inner),
            }
        }
    }

    /// Makes one attempt, and keeps the response's headers.
    pub(super) async fn call(
        &self,
        address: &str,
        timeouts: Timeouts,
        call: &AnyCall<'_>,
    ) -> Result<Response<AnyMessage>, Error> {
        let channel = self.control(address)?;
        let request = self.receive(&channel, timeouts, call(channel.clone()));
        self.refresh_brokers_beside(channel.clone(), request).await
    }

    /// Waits for a response on a control connection.
    async fn receive(
        &self,
        channel: &Channel,
        Timeouts { per_broker, total }: Timeouts,
        response: AnyResponse<'_>,
    ) -> Result<Response<AnyMessage>, Error> {
        let (address, started) = (&channel.traffic.peer.address, Instant::now());
        let error = match timeout(total, channel.wait(per_broker, response)).await {
            Ok(Ok(Ok(response))) => return Ok(response),
            Ok(Ok(Err(status))) => Error::from_status(address, &status),
            Ok(Err(timed_out)) => timed_out,
            Err(_) => Error::TimedOut { address: address.clone(), after: total },
        };
        let is_broken = match error {
            Error::Refused(_) => false,
            // Keep a connection that is merely slow, because a new one would be slower still.
            Error::TimedOut { .. } => channel.traffic.is_silent_since(started, SILENCE_MIN),
            _ => true,
        };
        if is_broken {
            let mut control = self.control.locked();
            if control.get(address).is_some_and(|it| Arc::ptr_eq(&it.traffic, &channel.traffic)) {
                control.remove(address);
            }
        }
        if !matches!(error, Error::Refused(_))
            || error.code() == Some(ErrorCode::BrokerNotAvailable)
        {
            self.metadata.broker_list.note_failure();
        }
        Err(error)
    }

    /// Reports an outage if these attempts have tried every address, and no broker has responded.
    pub(super) fn note_failures(&self, failed: &[(String, Error)]) {
        let is_silent = |address: &String| {
            failed.iter().any(|(tried, error)| tried == address && error.is_unreachable())
        };
        let known = self.metadata.broker_addresses();
        if known.iter().chain(&self.config.bootstrap).all(is_silent) {
            self.peers.shared.note_cut_off(super::unreachable(failed));
        }
    }
}

/// Repeats `attempt` for up to `within`, while a broker throttles it or asks for reauthentication.
/// `attempt` receives the time that is left.
pub(super) async fn while_deferred<T, F>(
    within: Duration,
    attempt: impl Fn(Duration) -> F,
) -> Result<T, Error>
where
    F: Future<Output = Result<T, Error>>,
{
    let deadline = Instant::now() + within;
    let mut backoff = Backoff::long();
    loop {
        match attempt(deadline.saturating_duration_since(Instant::now())).await {
            Err(error) if error.is_deferral() => {
                let pause = backoff.next().max(error.retry_after());
                if Instant::now() + pause >= deadline {
                    return Err(error);
                }
                sleep(pause).await;
            }
            result => return result,
        }
    }
}
