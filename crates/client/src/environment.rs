//! The client's access to the network, the wall clock and randomness. Simulations replace all
//! three.

use std::fmt;
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use tidelog_types::Timestamp;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;

/// A byte stream to a broker.
pub trait Io: AsyncRead + AsyncWrite + Unpin + Send {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send> Io for T {}

/// A boxed [`Io`].
pub type BoxedIo = Box<dyn Io>;

/// The future returned by [`Connector::connect`].
pub type Dial = Pin<Box<dyn Future<Output = io::Result<BoxedIo>> + Send>>;

/// Opens connections to brokers.
pub trait Connector: Send + Sync + fmt::Debug + 'static {
    /// Connects to `address`, in `host:port` form. The client applies its own timeout.
    fn connect(&self, address: String) -> Dial;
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

/// A wall clock. The client uses it for record timestamps, and to measure elapsed time that must
/// include periods when the machine was suspended.
pub trait Clock: Send + Sync + fmt::Debug + 'static {
    /// Returns the current time.
    fn now(&self) -> Timestamp;
}

/// The machine's wall clock.
#[derive(Clone, Copy, Debug, Default)]
pub struct SystemClock;

impl Clock for SystemClock {
    fn now(&self) -> Timestamp {
        let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        Timestamp(i64::try_from(since.as_millis()).unwrap_or(i64::MAX))
    }
}

/// A source of random numbers for load balancing and ids. It need not be cryptographically secure.
pub trait Entropy: Send + Sync + 'static {
    /// Returns a random number.
    fn next(&self) -> u64;
}

impl<F: Fn() -> u64 + Send + Sync + 'static> Entropy for F {
    fn next(&self) -> u64 {
        self()
    }
}

/// The network, clock and randomness of a client. The default uses TCP and the operating system.
#[derive(Clone)]
pub struct Environment {
    /// Opens connections to brokers.
    pub connector: Arc<dyn Connector>,
    /// Provides default record timestamps, and measures elapsed time that must include periods when
    /// the machine was suspended.
    pub clock: Arc<dyn Clock>,
    /// Provides random numbers, for example to choose a broker or a sticky partition.
    pub entropy: Arc<dyn Entropy>,
}

impl Environment {
    /// Returns 128 random bits in hexadecimal.
    pub(crate) fn random_id(&self) -> String {
        format!("{:016x}{:016x}", self.entropy.next(), self.entropy.next())
    }
}

impl Default for Environment {
    fn default() -> Self {
        Self {
            connector: Arc::new(TcpConnector),
            clock: Arc::new(SystemClock),
            entropy: Arc::new(rand::random::<u64>),
        }
    }
}

impl fmt::Debug for Environment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Environment")
            .field("connector", &self.connector)
            .field("clock", &self.clock)
            .finish_non_exhaustive()
    }
}
