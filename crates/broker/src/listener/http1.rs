//! Ends an HTTP/1.1 connection when the broker stops.

use std::pin::Pin;

use tidelog_core::Core;

/// Runs `connection` until it ends. When the broker stops, `shut_down` lets it finish its request.
pub(crate) async fn run<C: Future<Output = hyper::Result<()>>>(
    core: &Core,
    mut connection: Pin<&mut C>,
    shut_down: impl FnOnce(Pin<&mut C>),
) -> hyper::Result<()> {
    tokio::select! {
        biased;
        ended = &mut connection => return ended,
        () = core.stopped() => shut_down(connection.as_mut()),
    }
    tokio::select! {
        biased;
        ended = connection => ended,
        () = core.closed() => Ok(()),
    }
}
