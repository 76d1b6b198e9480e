//! Accepts connections, within a limit for each listener.

pub(crate) mod connection;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tidelog_core::{BoxedIo, Config, Endpoint, Listener, limits};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tracing::warn;

/// The delay after a failed accept, which usually means that the process is out of file
/// descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Creates the semaphore that limits the total number of gRPC and Kafka client connections.
pub(crate) fn client_permits(config: &Config) -> Arc<Semaphore> {
    let files_max = rustix::process::getrlimit(rustix::process::Resource::Nofile).current;
    Arc::new(Semaphore::new(limits::connections_max(config, files_max)))
}

/// An accepted connection.
pub(crate) struct Accepted {
    pub(crate) io: BoxedIo,
    /// The client's address, if the network knows it.
    pub(crate) peer: Option<SocketAddr>,
    pub(crate) permit: OwnedSemaphorePermit,
}

/// Accepts the next connection, which counts against `permits` until its permit is dropped. At the
/// limit, new connections wait in the operating system's backlog.
pub(crate) async fn accept(
    name: Endpoint,
    listener: &mut dyn Listener,
    permits: &Arc<Semaphore>,
) -> Accepted {
    let permit = Arc::clone(permits).acquire_owned().await.expect("the semaphore is never closed");
    loop {
        match listener.accept_from().await {
            Ok((io, peer)) => return Accepted { io, peer, permit },
            Err(err) => warn!(%err, listener = %name, "failed to accept a connection"),
        }
        tokio::time::sleep(ACCEPT_PAUSE).await;
    }
}
