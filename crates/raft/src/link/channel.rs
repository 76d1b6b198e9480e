//! Opens an HTTP/2 channel to a peer.

use std::io;
use std::sync::Mutex;

use hyper_util::rt::TokioIo;
use tidelog_types::BrokerId;
use tonic::transport::{Channel, Endpoint};

use super::{CONNECTION_WINDOW_BYTES, STREAM_WINDOW_BYTES};
use crate::environment::connector::Connector;

/// Opens an HTTP/2 channel to `address`. The channel never reconnects by itself. The caller does
/// that, so that it sees each failure and its cause.
///
/// # Errors
/// The connection fails. `ConnectionRefused` distinguishes a dead process from a slow one.
pub(super) async fn open(
    connector: &dyn Connector,
    address: &str,
    broker: Option<BrokerId>,
) -> io::Result<Channel> {
    let io = connector.connect_to(address.to_owned(), broker).await?;
    let once = Mutex::new(Some(io));
    let endpoint = Endpoint::from_shared(format!("http://{address}"))
        .map_err(|err| io::Error::new(io::ErrorKind::InvalidInput, err))?
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES);
    let dial = tower::service_fn(move |_| {
        let io = once.lock().ok().and_then(|mut io| io.take());
        std::future::ready(
            io.map(TokioIo::new)
                .ok_or_else(|| io::Error::new(io::ErrorKind::NotConnected, "connection was lost")),
        )
    });
    endpoint.connect_with_connector(dial).await.map_err(io::Error::other)
}
