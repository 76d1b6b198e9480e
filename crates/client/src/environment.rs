//! The client's access to the network, the wall clock and randomness. Simulations replace all
//! three.

use std::collections::VecDeque;
use std::fmt;
use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tidelog_types::Timestamp;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, lookup_host};
use tokio::time::sleep;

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

/// How long an attempt runs before the next address of the same name is tried as well.
const RACE_DELAY: Duration = Duration::from_millis(250);

/// Connects over TCP with `TCP_NODELAY`. If the name has several addresses, it races them as in
/// RFC 8305, so one that drops packets causes only a short delay.
#[derive(Clone, Copy, Debug, Default)]
pub struct TcpConnector;

impl Connector for TcpConnector {
    fn connect(&self, address: String) -> Dial {
        Box::pin(async move {
            let stream = race(lookup_host(address).await?.collect(), TcpStream::connect).await?;
            stream.set_nodelay(true)?;
            Ok(Box::new(stream) as BoxedIo)
        })
    }
}

/// Returns the first connection that succeeds, or else the last error.
async fn race<T, F: Future<Output = io::Result<T>>>(
    mut addresses: VecDeque<SocketAddr>,
    connect: impl Fn(SocketAddr) -> F,
) -> io::Result<T> {
    let (mut attempts, mut was_ipv6) = (FuturesUnordered::new(), None);
    let mut error = io::Error::new(io::ErrorKind::NotFound, "the name has no address");
    loop {
        // Alternate between IPv4 and IPv6, because one of them may not be routed at all.
        let other_family = addresses.iter().position(|it| Some(it.is_ipv6()) != was_ipv6);
        if let Some(address) = addresses.remove(other_family.unwrap_or(0)) {
            was_ipv6 = Some(address.is_ipv6());
            attempts.push(connect(address));
        }
        tokio::select! {
            biased;
            finished = attempts.next() => match finished {
                Some(Ok(connection)) => return Ok(connection),
                Some(Err(failure)) => error = failure,
                None => return Err(error),
            },
            () = sleep(RACE_DELAY), if !addresses.is_empty() => {}
        }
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
        SystemTime::now().into()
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
#[derive(Clone, derive_more::Debug)]
#[debug("Environment {{ connector: {connector:?}, clock: {clock:?}, .. }}")]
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

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn addresses_that_drop_packets_delay_the_connection_by_one_step() {
        let addresses =
            ["[::1]:1", "[::1]:2", "[::1]:3", "127.0.0.1:4"].map(|it| it.parse().unwrap());
        let connect = async |address: SocketAddr| match address.is_ipv6() {
            true => std::future::pending().await,
            false => Ok(address.port()),
        };
        let started = tokio::time::Instant::now();
        assert_eq!(race(addresses.into(), connect).await.unwrap(), 4);
        assert_eq!(started.elapsed(), RACE_DELAY);
    }
}
