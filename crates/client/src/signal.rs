//! The signals that ask a service to stop.

use std::io;

/// Returns a future that resolves on SIGTERM or Ctrl-C. From this call on, those signals no longer end
/// the process. It must be called within a Tokio runtime.
///
/// ```no_run
/// # async fn example(runner: tidelog_client::RunnerBuilder) -> Result<(), Box<dyn std::error::Error>> {
/// runner.until(tidelog_client::shutdown_signal()?).build().await?.wait().await?;
/// # Ok(()) }
/// ```
///
/// # Errors
/// If a signal handler cannot be installed.
pub fn shutdown_signal() -> io::Result<impl Future<Output = ()> + Send + 'static> {
    #[cfg(unix)]
    let (mut terminate, mut interrupt) = {
        use tokio::signal::unix::{SignalKind, signal};
        (signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?)
    };
    #[cfg(windows)]
    let (mut terminate, mut interrupt) =
        (tokio::signal::windows::ctrl_shutdown()?, tokio::signal::windows::ctrl_c()?);
    Ok(async move {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
    })
}
