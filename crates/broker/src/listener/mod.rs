//! Accepts connections, within a limit for each listener.

pub(crate) mod connection;

use std::sync::Arc;
use std::time::Duration;

use tidelog_core::{BoxedIo, Listener, ListenerName};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tracing::warn;

/// The delay after a failed accept, which usually means that the process is out of file
/// descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Accepts the next connection, which counts against `permits` until its permit is dropped. At the
/// limit, new connections wait in the operating system's backlog.
pub(crate) async fn accept(
    name: ListenerName,
    listener: &mut dyn Listener,
    permits: &Arc<Semaphore>,
) -> (BoxedIo, OwnedSemaphorePermit) {
    let permit = Arc::clone(permits).acquire_owned().await.expect("the semaphore is never closed");
    loop {
        match listener.accept().await {
            Ok(io) => return (io, permit),
            Err(err) => warn!(%err, listener = %name, "failed to accept a connection"),
        }
        tokio::time::sleep(ACCEPT_PAUSE).await;
    }
}
