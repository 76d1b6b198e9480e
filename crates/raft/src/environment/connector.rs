//! Opens connections to other brokers, behind a trait so that simulations can replace the network.

use std::future::Future;
use std::pin::Pin;
use std::{fmt, io};

use tidelog_types::BrokerId;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;

/// A byte stream to a broker.
pub trait Io: AsyncRead + AsyncWrite + Unpin + Send {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send> Io for T {}

/// A byte stream to a broker, boxed.
pub type BoxedIo = Box<dyn Io>;

/// A connection attempt in progress.
pub type Dial = Pin<Box<dyn Future<Output = io::Result<BoxedIo>> + Send>>;

/// Opens connections to brokers.
pub trait Connector: Send + Sync + fmt::Debug + 'static {
    /// Connects to `address`, a `host:port`.
    fn connect(&self, address: String) -> Dial;

    /// Connects to `address`, where the caller expects `broker`. A connector that authenticates
    /// brokers fails if another one responds.
    fn connect_to(&self, address: String, _broker: Option<BrokerId>) -> Dial {
        self.connect(address)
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
}
