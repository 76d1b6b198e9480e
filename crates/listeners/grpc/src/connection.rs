//! The socket of a gRPC connection. It counts against the listener's connection limit, and fails if
//! the HTTP/2 handshake takes too long. The broker can also close it from another task.
//!
//! Closing the socket is necessary because a peer can delay HTTP/2's graceful shutdown forever.
//! That shutdown sends GOAWAY and a PING, then waits for the peer's acknowledgement and for every
//! stream to end. tonic offers no way to stop waiting, so the broker makes the socket's reads and
//! writes fail, which ends the connection's task.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures_util::future::{BoxFuture, Fuse, FusedFuture, FutureExt};
use tidelog_listener::slots::Slot;
use tidelog_listener::{Accepted, Authenticator, BoxedIo, PeerCertificate, Permit, limits};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Sleep, sleep};
use tonic::transport::server::Connected;

use crate::intake::{Intake, PREFACE_BYTES, Unread};

/// The other end of a connection.
#[derive(Clone, Debug)]
pub(crate) enum Remote {
    Client(Arc<Client>),
    /// Another broker, with its certificate if it sent one.
    Broker(PeerCertificate),
}

/// What the calls on a client's connection share.
#[derive(Debug)]
pub(crate) struct Client {
    pub(crate) authenticator: Authenticator,
    pub(crate) slot: Arc<Slot>,
    pub(crate) unread: Arc<Unread>,
    /// Each open call holds a clone.
    pub(crate) calls: Arc<()>,
}

/// A byte stream whose operations fail instead of waiting once the broker has closed it.
pub(crate) struct Connection {
    io: BoxedIo,
    closed: Fuse<BoxFuture<'static, ()>>,
    /// How many bytes of the client's HTTP/2 connection preface have yet to arrive, and the timeout
    /// for receiving them.
    preface: (usize, Pin<Box<Sleep>>),
    /// The value that tonic adds to the extensions of every request.
    info: Remote,
    intake: Option<Intake>,
    _permit: Permit,
}

impl Connection {
    pub(crate) fn new(
        Accepted { io, permit, .. }: Accepted,
        info: Remote,
        closed: BoxFuture<'static, ()>,
    ) -> Self {
        let preface = (PREFACE_BYTES, Box::pin(sleep(limits::HANDSHAKE_TIMEOUT)));
        let intake = match &info {
            Remote::Client(client) => Some(Intake::new(Arc::clone(&client.unread))),
            Remote::Broker(_) => None,
        };
        Self { io, closed: closed.fuse(), preface, info, intake, _permit: permit }
    }

    fn poll_io<T>(
        &mut self,
        cx: &mut Context<'_>,
        poll: impl FnOnce(Pin<&mut BoxedIo>, &mut Context<'_>) -> Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        let polled = poll(Pin::new(&mut self.io), cx);
        if polled.is_pending()
            && (self.closed.is_terminated() || self.closed.poll_unpin(cx).is_ready())
        {
            return Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into()));
        }
        polled
    }
}

impl Connected for Connection {
    type ConnectInfo = Remote;

    fn connect_info(&self) -> Remote {
        self.info.clone()
    }
}

impl AsyncRead for Connection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let mut intake = self.intake.take();
        let polled = self.poll_io(cx, |io, cx| match &mut intake {
            Some(intake) => intake.poll_read(cx, buffer, |cx, buffer| io.poll_read(cx, buffer)),
            None => io.poll_read(cx, buffer),
        });
        self.intake = intake;
        let (missing, timeout) = &mut self.preface;
        *missing = missing.saturating_sub(buffer.filled().len() - before);
        if *missing > 0 && polled.is_pending() && timeout.poll_unpin(cx).is_ready() {
            let message = "timed out waiting for the HTTP/2 preface";
            return Poll::Ready(Err(io::Error::new(io::ErrorKind::TimedOut, message)));
        }
        polled
    }
}

impl AsyncWrite for Connection {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_io(cx, |io, cx| io.poll_write(cx, bytes))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.poll_io(cx, |io, cx| io.poll_write_vectored(cx, slices))
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll_io(cx, |io, cx| io.poll_flush(cx))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll_io(cx, |io, cx| io.poll_shutdown(cx))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};

    use super::*;
    use tidelog_listener::slots::Slots;

    const BUFFER_BYTES: usize = 64;
    const NEVER: Duration = Duration::from_secs(3600);

    fn connect(close_after: Duration) -> (Connection, DuplexStream, Arc<Slots>) {
        let (client, server) = duplex(BUFFER_BYTES);
        let permits = Slots::new(1, tidelog_listener::Limit::InternalConnections);
        let permit = permits.wait(0).now_or_never().unwrap().into();
        let accepted = Accepted {
            listener: tidelog_listener::Endpoint::Client.into(),
            io: Box::new(server),
            peer: None,
            proxy: None,
            tls: None,
            permit,
        };
        (
            Connection::new(
                accepted,
                Remote::Broker(PeerCertificate::default()),
                sleep(close_after).boxed(),
            ),
            client,
            permits,
        )
    }

    #[tokio::test(start_paused = true)]
    async fn closing_fails_a_blocked_write_and_later_reads() {
        let (mut connection, _client, _) = connect(Duration::from_secs(1));
        connection.write_all(&[0; BUFFER_BYTES]).await.unwrap();
        let blocked = connection.write_all(b"more").await.unwrap_err();
        assert_eq!(blocked.kind(), io::ErrorKind::ConnectionAborted);
        assert_eq!(
            connection.read_u8().await.unwrap_err().kind(),
            io::ErrorKind::ConnectionAborted
        );
    }

    #[tokio::test(start_paused = true)]
    async fn silent_connection_times_out_and_releases_its_permit() {
        let (mut connection, mut client, permits) = connect(NEVER);
        client.write_all(b"PRI").await.unwrap();
        let mut bytes = [0; BUFFER_BYTES];
        assert_eq!(connection.read(&mut bytes).await.unwrap(), 3);
        assert!(permits.wait(0).now_or_never().is_none());
        assert_eq!(connection.read(&mut bytes).await.unwrap_err().kind(), io::ErrorKind::TimedOut);
        drop(connection);
        assert!(permits.wait(0).now_or_never().is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn after_the_preface_silence_is_allowed() {
        let (mut connection, mut client, _) = connect(NEVER);
        client.write_all(&[b'x'; PREFACE_BYTES]).await.unwrap();
        let mut bytes = [0; PREFACE_BYTES];
        connection.read_exact(&mut bytes).await.unwrap();
        let silence = tokio::time::timeout(Duration::from_secs(60), connection.read(&mut bytes));
        assert!(silence.await.is_err());
    }
}
