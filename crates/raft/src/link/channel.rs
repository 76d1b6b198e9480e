//! Opens an HTTP/2 channel to a peer.

use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};

use hyper_util::rt::TokioIo;
use tidelog_types::BrokerId;
use tidelog_types::sync::MutexExt;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Instant;
use tonic::transport::{Channel, Endpoint};

use super::{CONNECTION_WINDOW_BYTES, STREAM_WINDOW_BYTES};
use crate::environment::connector::{BoxedIo, Connector};

pub(super) type LastRead = Arc<Mutex<Instant>>;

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
    over(connector.connect_to(address.to_owned(), broker).await?, address).await
}

/// Like [`open`], and also returns the time at which the connection last received a byte.
pub(super) async fn open_watched(
    connector: &dyn Connector,
    address: &str,
    broker: Option<BrokerId>,
) -> io::Result<(Channel, LastRead)> {
    let io = connector.connect_to(address.to_owned(), broker).await?;
    let last_read = Arc::new(Mutex::new(Instant::now()));
    let watched = Box::new(Watched { io, last_read: Arc::clone(&last_read) });
    Ok((over(watched, address).await?, last_read))
}

async fn over(io: BoxedIo, address: &str) -> io::Result<Channel> {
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

/// A connection that records when it last received a byte.
struct Watched {
    io: BoxedIo,
    last_read: LastRead,
}

impl AsyncRead for Watched {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let read = ready!(Pin::new(&mut self.io).poll_read(cx, buffer));
        *self.last_read.locked() = Instant::now();
        Poll::Ready(read)
    }
}

impl AsyncWrite for Watched {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(cx)
    }
}
