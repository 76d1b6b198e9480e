//! The simulated network for brokers and clients. All traffic is recorded in the trace.

use std::fmt;
use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures_util::future::BoxFuture;
use tidelog_broker::config::HostPort;
use tidelog_broker::{Endpoint, Listener, Network};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Sleep, sleep};
use turmoil::net::{TcpListener, TcpStream};

use crate::bandwidth::{Bandwidth, PACKET_BYTES};
use crate::cluster::INTERNAL_PORT;
use crate::tiering::SimStore;
use crate::trace::{Digest, Trace};

/// The network as one host sees it.
#[derive(Clone, Debug)]
pub(crate) struct HostNetwork {
    host: Arc<str>,
    trace: Trace,
    store: Option<SimStore>,
    pub(crate) bandwidth: Bandwidth,
}

impl HostNetwork {
    pub(crate) fn new(host: &str, trace: Trace) -> Self {
        Self { host: host.into(), trace, store: None, bandwidth: Bandwidth::default() }
    }

    /// Gives a broker its object store.
    pub(crate) fn with_store(self, store: SimStore) -> Self {
        Self { store: Some(store), ..self }
    }

    fn traced(&self, stream: TcpStream) -> io::Result<TracedStream> {
        let (local, peer) = (stream.local_addr()?, stream.peer_addr()?);
        let name = format!("{} {local} {peer}", self.host);
        self.trace.operation(format_args!("net {name} connected"));
        let is_internal = [local.port(), peer.port()].contains(&INTERNAL_PORT);
        let bandwidth = if is_internal { self.bandwidth.clone() } else { Bandwidth::default() };
        Ok(TracedStream { stream, name, trace: self.trace.clone(), bandwidth, pause: None })
    }

    async fn dial(self, address: String) -> io::Result<TracedStream> {
        match TcpStream::connect(address.as_str()).await {
            Ok(stream) => self.traced(stream),
            Err(err) => {
                self.trace.operation(format_args!("net {} {address} {}", self.host, err.kind()));
                Err(err)
            }
        }
    }
}

impl tidelog_raft::Connector for HostNetwork {
    fn connect(&self, address: String) -> tidelog_raft::Dial {
        let dial = self.clone().dial(address);
        Box::pin(async { Ok(Box::new(dial.await?) as tidelog_raft::BoxedIo) })
    }
}

impl tidelog_client::Connector for HostNetwork {
    fn connect(&self, address: String) -> tidelog_client::Dial {
        let dial = self.clone().dial(address);
        Box::pin(async { Ok(Box::new(dial.await?) as tidelog_client::BoxedIo) })
    }
}

impl Network for HostNetwork {
    fn bind<'a>(
        &'a self,
        _name: Endpoint,
        address: &'a HostPort,
    ) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        Box::pin(async move {
            let listener = TcpListener::bind((address.host.as_str(), address.port)).await?;
            let network = self.clone();
            Ok(Box::new(HostListener { listener, network }) as Box<dyn Listener>)
        })
    }

    fn object_store(&self) -> Option<Arc<dyn tidelog_remote::Store>> {
        Some(Arc::new(self.store.as_ref()?.mounted()))
    }
}

struct HostListener {
    listener: TcpListener,
    network: HostNetwork,
}

impl Listener for HostListener {
    fn address(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr()
    }

    fn accept(&mut self) -> BoxFuture<'_, io::Result<tidelog_raft::BoxedIo>> {
        Box::pin(async move {
            let (stream, _) = self.listener.accept().await?;
            Ok(Box::new(self.network.traced(stream)?) as tidelog_raft::BoxedIo)
        })
    }
}

/// A connection that records its traffic in the trace.
struct TracedStream {
    stream: TcpStream,
    name: String,
    trace: Trace,
    bandwidth: Bandwidth,
    /// Delays the next read until the link has carried the last one.
    pause: Option<Pin<Box<Sleep>>>,
}

impl TracedStream {
    fn told(&self, what: &str, bytes: &[u8]) {
        let digest = Digest(&[IoSlice::new(bytes)]);
        self.trace.operation(format_args!("net {} {what} {digest}", self.name));
    }

    fn poll_packet(
        &mut self,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if let Some(pause) = &mut self.pause {
            ready!(pause.as_mut().poll(cx));
        }
        let mut bytes = [0; PACKET_BYTES];
        let mut packet = ReadBuf::new(&mut bytes[..buffer.remaining().min(PACKET_BYTES)]);
        ready!(Pin::new(&mut self.stream).poll_read(cx, &mut packet))?;
        buffer.put_slice(packet.filled());
        let now = turmoil::sim_elapsed().unwrap_or(Duration::ZERO);
        self.pause = Some(Box::pin(sleep(self.bandwidth.carry(packet.filled().len(), now))));
        Poll::Ready(Ok(()))
    }
}

impl fmt::Debug for TracedStream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TracedStream").field("name", &self.name).finish_non_exhaustive()
    }
}

impl AsyncRead for TracedStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let read = ready!(match self.bandwidth.is_limited() {
            true => self.poll_packet(cx, buffer),
            false => Pin::new(&mut self.stream).poll_read(cx, buffer),
        });
        self.told("received", &buffer.filled()[before..]);
        Poll::Ready(read)
    }
}

impl AsyncWrite for TracedStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = ready!(Pin::new(&mut self.stream).poll_write(cx, bytes));
        self.told("sent", &bytes[..written.as_ref().copied().unwrap_or_default()]);
        Poll::Ready(written)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.told("closed", &[]);
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
