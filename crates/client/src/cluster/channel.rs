//! Opens HTTP/2 connections to brokers, with explicit limits and timeouts.

use std::time::Duration;

use hyper_util::rt::TokioIo;
use tonic::transport::{Channel, Endpoint};

use crate::settings::invalid;
use crate::{Environment, Error};

/// The timeout for establishing a connection.
const DIAL_TIMEOUT: Duration = Duration::from_secs(2);
/// The HTTP/2 flow-control windows, per stream and per connection.
const STREAM_WINDOW_BYTES: u32 = 8 << 20;
const CONNECTION_WINDOW_BYTES: u32 = 32 << 20;
/// The largest HTTP/2 frame that a broker may send. Smaller frames cost more system calls per
/// batch, and larger ones let one stream delay the others.
const FRAME_BYTES_MAX: u32 = 128 << 10;
/// An idle connection is pinged at this interval, and closed if the ping times out.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(5);
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(3);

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
        .connect_timeout(DIAL_TIMEOUT)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .max_frame_size(FRAME_BYTES_MAX)
        .http2_keep_alive_interval(KEEPALIVE_INTERVAL)
        .keep_alive_timeout(KEEPALIVE_TIMEOUT)
        .keep_alive_while_idle(true))
}

/// Returns a channel to `address` that connects on first use and reconnects after a failure.
pub(super) fn dial(
    environment: &Environment,
    address: &str,
    client_id: &str,
) -> Result<Channel, Error> {
    let endpoint = endpoint(address, client_id)?;
    let connector = environment.connector.clone();
    let address = address.to_owned();
    let dial = tower::service_fn(move |_| {
        let dial = connector.connect(address.clone());
        async move { dial.await.map(TokioIo::new) }
    });
    Ok(endpoint.connect_with_connector_lazy(dial))
}
