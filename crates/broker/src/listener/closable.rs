//! A connection that the broker can close from outside the task that serves it.
//!
//! HTTP/2's graceful shutdown sends GOAWAY and a PING, then waits for the peer's acknowledgement
//! and for every stream to end. A peer can delay both indefinitely, and tonic offers no way to give
//! up on it. Failing the connection's I/O ends its task.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use futures_util::future::{BoxFuture, Fuse, FusedFuture, FutureExt};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// A byte stream whose operations fail instead of waiting once a signal has fired.
pub(crate) struct Closable<T> {
    io: T,
    close: Fuse<BoxFuture<'static, ()>>,
}

impl<T> Closable<T> {
    pub(crate) fn new(io: T, close: impl Future<Output = ()> + Send + 'static) -> Self {
        Self { io, close: close.boxed().fuse() }
    }

    fn unless_closed<R>(
        &mut self,
        cx: &mut Context<'_>,
        polled: Poll<io::Result<R>>,
    ) -> Poll<io::Result<R>> {
        if polled.is_pending()
            && (self.close.is_terminated() || self.close.poll_unpin(cx).is_ready())
        {
            return Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into()));
        }
        polled
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for Closable<T> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let polled = Pin::new(&mut self.io).poll_read(cx, buffer);
        self.unless_closed(cx, polled)
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for Closable<T> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let polled = Pin::new(&mut self.io).poll_write(cx, bytes);
        self.unless_closed(cx, polled)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let polled = Pin::new(&mut self.io).poll_write_vectored(cx, slices);
        self.unless_closed(cx, polled)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let polled = Pin::new(&mut self.io).poll_flush(cx);
        self.unless_closed(cx, polled)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let polled = Pin::new(&mut self.io).poll_shutdown(cx);
        self.unless_closed(cx, polled)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};
    use tokio::time::sleep;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_signal_fails_a_blocked_write_and_later_reads() {
        let (_peer, io) = duplex(4);
        let mut io = Closable::new(io, sleep(Duration::from_secs(1)));
        io.write_all(b"fits").await.unwrap();
        let blocked = io.write_all(b"more").await.unwrap_err();
        assert_eq!(blocked.kind(), io::ErrorKind::ConnectionAborted);
        assert_eq!(io.read_u8().await.unwrap_err().kind(), io::ErrorKind::ConnectionAborted);
    }
}
