//! The network that binds the broker's listeners.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Mutex;
use std::{fmt, io};

use futures_util::future::BoxFuture;
use tidelog_raft::BoxedIo;
use tidelog_text::Endpoint;
use tidelog_types::sync::MutexExt;
use tokio::net::TcpListener;

use crate::config::HostPort;

/// Creates listeners.
pub trait Network: Send + Sync + fmt::Debug + 'static {
    /// Listens at `address`.
    fn bind<'a>(
        &'a self,
        name: Endpoint,
        address: &'a HostPort,
    ) -> BoxFuture<'a, io::Result<Box<dyn Listener>>>;

    /// An object store that replaces the one at `remote.url`, for a simulation.
    fn object_store(&self) -> Option<std::sync::Arc<dyn tidelog_remote::Store>> {
        None
    }
}

/// Accepts connections.
pub trait Listener: Send + 'static {
    /// The bound address.
    ///
    /// # Errors
    /// When the operating system cannot report the address.
    fn address(&self) -> io::Result<SocketAddr>;

    /// Accepts the next connection. Cancel safe.
    fn accept(&mut self) -> BoxFuture<'_, io::Result<BoxedIo>>;

    /// Like [`Listener::accept`], and also returns the client's address if it is known.
    fn accept_from(&mut self) -> BoxFuture<'_, io::Result<(BoxedIo, Option<SocketAddr>)>> {
        Box::pin(async move { Ok((self.accept().await?, None)) })
    }
}

/// TCP, with `TCP_NODELAY` on each connection.
#[derive(Clone, Copy, Debug, Default)]
pub struct TcpNetwork;

impl Network for TcpNetwork {
    fn bind<'a>(
        &'a self,
        _name: Endpoint,
        address: &'a HostPort,
    ) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        Box::pin(async move {
            let listener = TcpListener::bind((address.host.as_str(), address.port)).await?;
            Ok(Box::new(listener) as Box<dyn Listener>)
        })
    }
}

impl Listener for TcpListener {
    fn address(&self) -> io::Result<SocketAddr> {
        self.local_addr()
    }

    fn accept(&mut self) -> BoxFuture<'_, io::Result<BoxedIo>> {
        Box::pin(async move { Ok(self.accept_from().await?.0) })
    }

    fn accept_from(&mut self) -> BoxFuture<'_, io::Result<(BoxedIo, Option<SocketAddr>)>> {
        Box::pin(async move {
            let (stream, peer) = TcpListener::accept(self).await?;
            stream.set_nodelay(true)?;
            Ok((Box::new(stream) as BoxedIo, Some(peer)))
        })
    }
}

/// Listeners that are already bound, for tests that let the system choose ports. Any other
/// listeners are bound when the broker starts.
#[derive(Default, derive_more::Debug)]
#[debug("BoundNetwork {{ .. }}")]
pub struct BoundNetwork(Mutex<HashMap<Endpoint, Box<dyn Listener>>>);

impl BoundNetwork {
    /// The three listeners of one broker.
    #[must_use]
    pub fn new(listeners: HashMap<Endpoint, Box<dyn Listener>>) -> Self {
        Self(Mutex::new(listeners))
    }
}

impl Network for BoundNetwork {
    fn bind<'a>(
        &'a self,
        name: Endpoint,
        address: &'a HostPort,
    ) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        match self.0.locked().remove(&name) {
            Some(listener) => Box::pin(std::future::ready(Ok(listener))),
            None => TcpNetwork.bind(name, address),
        }
    }
}
