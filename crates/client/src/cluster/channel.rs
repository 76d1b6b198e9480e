//! Opens HTTP/2 connections to brokers, with explicit limits and timeouts.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use hyper_util::rt::TokioIo;
use tokio::task::JoinSet;
use tokio::time::Instant;
use tonic::transport::{Channel, Endpoint};

use super::traffic::{EXTENSION_MAX, Metered, PING_INTERVAL, Traffic};
use crate::Error;
use crate::settings::invalid;

/// The HTTP/2 flow-control windows, per stream and per connection.
const STREAM_WINDOW_BYTES: u32 = 8 << 20;
const CONNECTION_WINDOW_BYTES: u32 = 32 << 20;
/// The largest HTTP/2 frame that a broker may send. Smaller frames cost more system calls per
/// batch, and larger ones let one stream delay the others.
const FRAME_BYTES_MAX: u32 = 128 << 10;
/// A finished attempt to connect is outdated after this time.
const FAILURE_STALE: Duration = Duration::from_millis(100);
const CONNECTION_STALE: Duration = Duration::from_secs(3);

/// The size limit of gRPC messages that carry record batches. It fits the largest batch that a
/// topic can allow (16 MiB), plus the other contents of a fetch response.
pub(crate) const BATCH_MESSAGE_BYTES_MAX: usize = 25 << 20;
/// The size limit of gRPC responses that carry no record batches.
pub(crate) const RESPONSE_BYTES_MAX: usize = 16 << 20;

pub(super) fn endpoint(address: &str, client_id: &str) -> Result<Endpoint, Error> {
    let malformed = || invalid("bootstrap.servers", address, "must be host:port");
    let (host, port) = address.rsplit_once(':').ok_or_else(malformed)?;
    if host.is_empty() || port.parse::<u16>().is_err() {
        return Err(malformed());
    }
    let endpoint = Endpoint::from_shared(format!("http://{address}")).map_err(|_| malformed())?;
    Ok(endpoint
        .user_agent(client_id)
        .map_err(|_| invalid("client.id", client_id, "must not contain control characters"))?
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .max_frame_size(FRAME_BYTES_MAX)
        .http2_keep_alive_interval(PING_INTERVAL)
        // `Metered` decides when a ping has failed, because it knows whether bytes are moving.
        .keep_alive_timeout(EXTENSION_MAX * 2)
        .keep_alive_while_idle(true))
}

/// Returns a channel that connects on first use and reconnects after a failure.
pub(super) fn open(traffic: &Arc<Traffic>, client_id: &str) -> Result<Channel, Error> {
    let (endpoint, traffic) = (endpoint(&traffic.peer.address, client_id)?, Arc::clone(traffic));
    let dial = tower::service_fn(move |_| connect(Arc::clone(&traffic)));
    Ok(endpoint.connect_with_connector_lazy(dial))
}

/// Connects in a task of its own. When a call is cancelled, tonic suspends this future until the next
/// call, and a suspended attempt would block the other connections to the broker.
async fn connect(traffic: Arc<Traffic>) -> io::Result<TokioIo<Metered>> {
    loop {
        let (peer, mut task) = (Arc::clone(&traffic.peer), JoinSet::new());
        task.spawn(async move { (peer.dial().await, Instant::now()) });
        let joined = task.join_next().await.expect("the set has a task");
        match joined.map_err(io::Error::other)? {
            (Ok((io, took)), at) if at.elapsed() < CONNECTION_STALE => {
                return Ok(TokioIo::new(Metered::new(io, took, traffic)));
            }
            (Err(error), at) if at.elapsed() < FAILURE_STALE => return Err(error),
            _ => {}
        }
    }
}
