//! Connections to the other brokers' internal listeners, for forwarded calls.

use std::collections::btree_map::{BTreeMap, Entry};
use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use hyper_util::rt::TokioIo;
use tidelog_raft::Connector;
use tidelog_types::BrokerId;
use tidelog_types::sync::MutexExt;
use tokio::time::{Instant, timeout};
use tonic::metadata::{AsciiMetadataValue, MetadataMap};
use tonic::transport::{Channel, Endpoint};

use crate::limits;

/// The timeout for establishing a connection.
const DIAL_TIMEOUT: Duration = Duration::from_secs(2);

/// A connection attempt that takes longer than this is outdated and is repeated. It can outlast
/// `DIAL_TIMEOUT` only if its future was not polled for a while.
const DIAL_STALE: Duration = Duration::from_secs(3);

/// The keepalive interval, even for idle connections. Without pings, every call on a silently
/// broken connection would time out until TCP notices, which takes about 15 minutes.
const PING_INTERVAL: Duration = Duration::from_secs(2);

/// The timeout for a ping, after which the connection is reestablished.
const PING_TIMEOUT: Duration = Duration::from_secs(2);

/// The number of connections per address for long polls. HTTP/2 blocks new calls when a connection
/// reaches its stream limit, so long polls must not share a connection with short calls.
const LONG_POLL_CONNECTIONS: usize = 4;

// The long-poll connections to one broker must have enough HTTP/2 streams for the worst case: the
// maximum number of consumer group calls, plus as many fetches, all waiting on that broker.
const _: () = assert!(
    LONG_POLL_CONNECTIONS * limits::INTERNAL_STREAMS_PER_CONNECTION_MAX as usize
        >= 2 * limits::GROUP_CALLS_MAX
);

/// The HTTP/2 window for the response to a forwarded call.
const STREAM_WINDOW_BYTES: u32 = 1 << 20;

/// A connection pool. Connections are established on first use, and again after they break.
#[derive(Debug)]
pub struct Peers {
    connector: Arc<dyn Connector>,
    /// The headers of every call.
    pub(super) headers: MetadataMap,
    links: Mutex<BTreeMap<(String, Option<BrokerId>), Links>>,
}

/// The connections to one address.
#[derive(Debug)]
struct Links {
    short: Channel,
    long_polls: Vec<Channel>,
    /// The round-robin position in `long_polls`.
    turn: usize,
}

impl Peers {
    /// Creates a pool without connections.
    pub fn new(connector: Arc<dyn Connector>) -> Self {
        Self { connector, headers: MetadataMap::new(), links: Mutex::default() }
    }

    /// Makes brokers of other clusters refuse every call.
    pub(crate) fn within_cluster(mut self, id: &str) -> Self {
        if let Ok(id) = id.parse() {
            self.headers.insert(tidelog_proto::CLUSTER_ID_HEADER, id);
        }
        self
    }

    /// Adds credentials to every call, for the client listeners of another cluster.
    pub fn log_in(&mut self, authorization: &str) {
        let mut value: AsciiMetadataValue =
            authorization.parse().expect("credentials are printable ASCII");
        value.set_sensitive(true);
        self.headers.insert("authorization", value);
    }

    /// A connection to `address`. Long polls use separate connections, in round-robin order.
    pub(super) fn channel(
        &self,
        address: &str,
        broker: Option<BrokerId>,
        is_long_poll: bool,
    ) -> io::Result<Channel> {
        let mut all = self.links.locked();
        let links = match all.entry((address.to_owned(), broker)) {
            Entry::Occupied(links) => links.into_mut(),
            Entry::Vacant(slot) => {
                let long_polls = (0..LONG_POLL_CONNECTIONS).map(|_| self.open(address, broker));
                let long_polls = long_polls.collect::<io::Result<_>>()?;
                slot.insert(Links { short: self.open(address, broker)?, long_polls, turn: 0 })
            }
        };
        if !is_long_poll {
            return Ok(links.short.clone());
        }
        links.turn = (links.turn + 1) % links.long_polls.len();
        Ok(links.long_polls[links.turn].clone())
    }

    /// Drops the connections to addresses that no longer belong to a broker.
    pub(crate) fn retain(&self, known: impl Fn(&str) -> bool) {
        self.links.locked().retain(|(address, _), _| known(address));
    }

    fn open(&self, address: &str, broker: Option<BrokerId>) -> io::Result<Channel> {
        let endpoint = Endpoint::from_shared(format!("http://{address}"))
            .map_err(|err| io::Error::new(io::ErrorKind::InvalidInput, err))?
            .http2_keep_alive_interval(PING_INTERVAL)
            .keep_alive_timeout(PING_TIMEOUT)
            // Ping even when no call is open. Calls time out sooner than a ping does, so pinging
            // only during calls would never detect a dead connection.
            .keep_alive_while_idle(true)
            .initial_stream_window_size(STREAM_WINDOW_BYTES)
            .initial_connection_window_size(2 * STREAM_WINDOW_BYTES);
        let (connector, address) = (Arc::clone(&self.connector), address.to_owned());
        let dial = tower::service_fn(move |_| {
            let (connector, address) = (Arc::clone(&connector), address.clone());
            async move {
                connect_fresh(move || connector.connect_to(address.clone(), broker))
                    .await
                    .map(TokioIo::new)
            }
        });
        Ok(endpoint.connect_with_connector_lazy(dial))
    }
}

/// Connects within [`DIAL_TIMEOUT`], and connects again if the result is outdated. That can happen
/// when a call is cancelled: tonic suspends the call's connection attempt, and resumes it for the
/// next call, which may come much later.
async fn connect_fresh<T, F: Future<Output = io::Result<T>>>(
    mut dial: impl FnMut() -> F,
) -> io::Result<T> {
    loop {
        let began = Instant::now();
        let dialed = timeout(DIAL_TIMEOUT, dial()).await;
        if began.elapsed() < DIAL_STALE {
            return dialed?;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;
    use std::pin::pin;

    use futures_util::FutureExt;
    use tokio::time::sleep;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn stale_connect_error_does_not_fail_a_later_call() {
        let mut answers = [Err(io::ErrorKind::ConnectionRefused.into()), Ok(())].into_iter();
        let mut dial = pin!(connect_fresh(|| {
            let answer = answers.next().unwrap();
            sleep(DIAL_TIMEOUT / 2).map(|()| answer)
        }));
        assert!(dial.as_mut().now_or_never().is_none());
        sleep(DIAL_STALE).await;
        dial.await.unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn polled_connect_times_out() {
        let dialed = connect_fresh(pending::<io::Result<()>>).await;
        assert_eq!(dialed.unwrap_err().kind(), io::ErrorKind::TimedOut);
    }
}
