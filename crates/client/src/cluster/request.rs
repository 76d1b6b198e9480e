//! Sends a request to one broker, or to whichever broker responds first.

use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tidelog_proto::NOT_READY_HEADER;
use tidelog_types::ErrorCode;
use tidelog_types::sync::MutexExt;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tonic::Response;

use super::erased::{AnyCall, AnyMessage, AnyResponse, PendingResponse, erase};
use super::{Backoff, Channel, Cluster, best_error};
use crate::Error;

/// How long to wait for a broker before sending the same request to the next one as well.
const HEDGE_DELAY: Duration = Duration::from_millis(150);

/// How long to wait for a better response after one from a broker that says it is not ready. Such a
/// broker's metadata may be stale, so the client prefers a response from a ready broker.
const READY_BROKER_TIMEOUT: Duration = Duration::from_secs(1);

impl Cluster {
    /// Sends a request to the broker at `address`, with a timeout of `within`.
    pub(crate) async fn request<T: Send + 'static, F: PendingResponse<T>>(
        &self,
        address: &str,
        within: Duration,
        call: impl FnOnce(Channel) -> F,
    ) -> Result<T, Error> {
        let response = erase(call(self.control(address)?));
        Ok(self.receive(address, within, response).await?.into_inner().restore())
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
        let attempt = |left| self.call(address, left, call);
        while_deferred(self.request_timeout(), attempt).await.map(Response::into_inner)
    }

    async fn retry_any(&self, within: Duration, call: &AnyCall<'_>) -> Result<AnyMessage, Error> {
        while_deferred(within, |left| self.hedge(left, call)).await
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
                    let result = self.call(&address, left, call).await;
                    (address, result)
                });
            } else if in_flight.is_empty() {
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
        within: Duration,
        call: &AnyCall<'_>,
    ) -> Result<Response<AnyMessage>, Error> {
        let channel = self.control(address)?;
        let request = self.receive(address, within, call(channel.clone()));
        self.refresh_brokers_beside(channel, request).await
    }

    /// Waits for the response of the broker at `address`.
    async fn receive(
        &self,
        address: &str,
        within: Duration,
        response: AnyResponse<'_>,
    ) -> Result<Response<AnyMessage>, Error> {
        let error = match timeout(within, response).await {
            Ok(Ok(response)) => return Ok(response),
            Ok(Err(status)) => Error::from_status(address, &status),
            Err(_) => Error::TimedOut { address: address.to_owned(), after: within },
        };
        let is_unreachable = !matches!(error, Error::Refused(_));
        if is_unreachable {
            // The connection may be broken, so make the next request open a new one.
            self.control.locked().remove(address);
        }
        if is_unreachable || error.code() == Some(ErrorCode::BrokerNotAvailable) {
            self.metadata.broker_list.note_failure();
        }
        Err(error)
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
