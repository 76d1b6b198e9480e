//! A client's socket, which counts its bytes and can be closed from another task.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::{Context, Poll, ready};

use futures_util::task::AtomicWaker;
use tidelog_raft::BoxedIo;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::{Clients, Connection};

pub(super) struct Socket {
    pub(super) io: BoxedIo,
    pub(super) connection: Arc<Connection>,
    pub(super) clients: Arc<Clients>,
}

/// What a socket shares with the list of connections.
#[derive(Debug, Default)]
pub(super) struct SocketState {
    pub(super) received: AtomicU64,
    pub(super) sent: AtomicU64,
    is_closed: AtomicBool,
    reader: AtomicWaker,
    writer: AtomicWaker,
}

impl SocketState {
    /// Makes the waiting and all later operations fail.
    pub(super) fn close(&self) {
        self.is_closed.store(true, Ordering::Release);
        self.reader.wake();
        self.writer.wake();
    }

    fn check(&self, waker: &AtomicWaker, cx: &Context<'_>) -> io::Result<()> {
        waker.register(cx.waker());
        if self.is_closed.load(Ordering::Acquire) {
            return Err(io::Error::new(
                io::ErrorKind::ConnectionAborted,
                "closed by an operator, or to make room",
            ));
        }
        Ok(())
    }
}

impl Socket {
    fn writer(&mut self, cx: &Context<'_>) -> io::Result<Pin<&mut BoxedIo>> {
        let state = &self.connection.socket;
        state.check(&state.writer, cx).map(|()| Pin::new(&mut self.io))
    }

    fn count_sent(&self, bytes: usize) -> usize {
        self.connection.socket.sent.fetch_add(bytes as u64, Ordering::Relaxed);
        bytes
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        self.clients.close(self.connection.number);
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let Self { io, connection, .. } = self.get_mut();
        let state = &connection.socket;
        state.check(&state.reader, cx)?;
        let before = buffer.filled().len();
        ready!(Pin::new(io).poll_read(cx, buffer))?;
        state.received.fetch_add((buffer.filled().len() - before) as u64, Ordering::Relaxed);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Socket {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.writer(cx)?.poll_write(cx, bytes).map_ok(|sent| self.count_sent(sent))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.writer(cx)?.poll_write_vectored(cx, slices).map_ok(|sent| self.count_sent(sent))
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.writer(cx)?.poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.writer(cx)?.poll_shutdown(cx)
    }
}
