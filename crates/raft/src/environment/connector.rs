//! Opens connections to other brokers, behind a trait so that simulations can replace the network.

use std::collections::BTreeSet;
use std::future::{self, Future};
use std::net::SocketAddr;
use std::pin::Pin;
use std::{fmt, io};

use tidelog_types::{BrokerId, CollectTree};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, lookup_host};

/// A byte stream to a broker.
pub trait Io: AsyncRead + AsyncWrite + Unpin + Send {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send> Io for T {}

/// A byte stream to a broker, boxed.
pub type BoxedIo = Box<dyn Io>;

/// A connection attempt in progress.
pub type Dial = Pin<Box<dyn Future<Output = io::Result<BoxedIo>> + Send>>;

/// A name lookup in progress.
pub type Lookup = Pin<Box<dyn Future<Output = Vec<String>> + Send>>;

/// Opens connections to brokers.
pub trait Connector: Send + Sync + fmt::Debug + 'static {
    /// Connects to `address`, a `host:port`.
    fn connect(&self, address: String) -> Dial;

    /// Connects to `address`, where the caller expects `broker`. A connector that authenticates
    /// brokers fails if another one responds.
    fn connect_to(&self, address: String, _broker: Option<BrokerId>) -> Dial {
        self.connect(address)
    }

    /// Returns one address for each host behind `address`. A name that cannot be resolved is
    /// returned as it is, so that connecting reports the error.
    fn resolve(&self, address: String) -> Lookup {
        Box::pin(future::ready(vec![address]))
    }
}

/// Connects over TCP with `TCP_NODELAY`.
#[derive(Clone, Copy, Debug, Default)]
pub struct TcpConnector;

impl Connector for TcpConnector {
    fn connect(&self, address: String) -> Dial {
        Box::pin(async move {
            let stream = TcpStream::connect(address).await?;
            stream.set_nodelay(true)?;
            Ok(Box::new(stream) as BoxedIo)
        })
    }

    fn resolve(&self, address: String) -> Lookup {
        Box::pin(async move {
            let found = lookup_host(address.as_str()).await.into_iter().flatten();
            let mut hosts: BTreeSet<SocketAddr> = found.collect_tree();
            // A dual-stack host has an address in each family, and may listen on only one of them.
            if hosts.iter().any(SocketAddr::is_ipv4) {
                hosts.retain(SocketAddr::is_ipv4);
            }
            match hosts.len() {
                0 | 1 => vec![address],
                _ => hosts.iter().map(ToString::to_string).collect(),
            }
        })
    }
}
