//! Sends a request that any broker can serve, failing over from one broker to the next.

use std::sync::Mutex;
use std::time::Duration;

use tidelog_types::sync::MutexExt;
use tokio::time::{Instant, sleep};
use tonic::Response;

use super::erased::{AnyCall, AnyMessage, PendingResponse, erase};
use super::{Backoff, Channel, Cluster, best_error};
use crate::Error;

/// Remembers which broker last responded. The next request tries that broker first, because it is
/// probably still alive.
#[derive(Debug, Default)]
pub(crate) struct PreferredBroker(Mutex<Option<String>>);

impl PreferredBroker {
    /// Starts with the broker at `address`.
    pub(crate) fn at(address: &str) -> Self {
        Self(Mutex::new(Some(address.to_owned())))
    }
}

/// Calls a method of a generated gRPC client with [`Cluster::request_in_turn`].
macro_rules! call {
    ($cluster:expr, $preferred:expr, $timeouts:expr, $client:ident::$method:ident, $request:expr) => {{
        let request = $request;
        $cluster.request_in_turn($preferred, $timeouts, move |channel| {
            let limit = $crate::cluster::BATCH_MESSAGE_BYTES_MAX;
            let (mut client, request) =
                ($client::new(channel).max_decoding_message_size(limit), request.clone());
            async move { client.$method(request).await }
        })
    }};
}
pub(crate) use call;

/// The timeouts of a request that fails over between brokers.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Timeouts {
    /// The timeout per broker, on top of the time that the network takes.
    pub(crate) per_broker: Duration,
    /// The total timeout.
    pub(crate) total: Duration,
}

impl Timeouts {
    pub(super) const fn only(total: Duration) -> Self {
        Self { per_broker: total, total }
    }
}

impl Cluster {
    /// Tries one broker at a time until a broker returns a response or a non-retriable error. The
    /// request may be executed more than once.
    ///
    /// Unlike [`Cluster::request_any`], this never has two attempts in flight, so it suits writes
    /// and long polls.
    pub(crate) async fn request_in_turn<T: Send + 'static, F: PendingResponse<T>>(
        &self,
        preferred: &PreferredBroker,
        timeouts: Timeouts,
        call: impl Fn(Channel) -> F + Sync,
    ) -> Result<T, Error> {
        let call = |channel| erase(call(channel));
        self.fail_over(preferred, timeouts, &call).await.map(AnyMessage::restore)
    }

    async fn fail_over(
        &self,
        preferred: &PreferredBroker,
        timeouts: Timeouts,
        call: &AnyCall<'_>,
    ) -> Result<AnyMessage, Error> {
        let deadline = Instant::now() + timeouts.total;
        let mut backoff = Backoff::long();
        let mut failed = Vec::<(String, Error)>::new();
        loop {
            let first = preferred.0.locked().clone();
            let mut addresses = self.addresses(None);
            if let Some(first) = first {
                addresses.retain(|address| *address != first);
                addresses.insert(0, first);
            }
            let mut pause = backoff.next();
            for address in addresses {
                let left = deadline.saturating_duration_since(Instant::now());
                if left.is_zero() {
                    self.note_failures(&failed);
                    return Err(best_error(failed));
                }
                match self.call(&address, Timeouts { total: left, ..timeouts }, call).await {
                    Err(error) if error.is_retriable() => {
                        if let Error::Refused(rejection) = &error {
                            pause = pause.max(rejection.retry_after.unwrap_or_default());
                        }
                        // The deadline has cut this attempt short, so an earlier rejection says more.
                        if Instant::now() >= deadline
                            && left < timeouts.per_broker
                            && let Some((_, Error::Refused(earlier))) =
                                failed.iter_mut().find(|(tried, _)| *tried == address)
                        {
                            earlier.maybe_written |= error.maybe_written();
                            continue;
                        }
                        failed.retain(|(tried, _)| *tried != address);
                        failed.push((address, error));
                    }
                    response => {
                        *preferred.0.locked() = Some(address);
                        return response.map(Response::into_inner);
                    }
                }
            }
            *preferred.0.locked() = None;
            self.note_failures(&failed);
            if Instant::now() + pause >= deadline {
                return Err(best_error(failed));
            }
            sleep(pause).await;
        }
    }
}
