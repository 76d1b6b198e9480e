//! Turns the log's completion callbacks into futures.

use std::io;

use tidelog_log::Done;
use tokio::sync::oneshot;

/// Returns a callback for a write, and a future that resolves when the write is durable or fails.
pub(crate) fn channel() -> (Done, impl Future<Output = io::Result<()>> + Send) {
    let (sender, receiver) = oneshot::channel();
    // The receiver is gone if the caller was cancelled.
    let done: Done = Box::new(move |result| drop(sender.send(result)));
    let completed = async move {
        let result = receiver
            .await
            .map_err(|_| io::Error::other("the disk writer stopped before the write completed"))?;
        result.map_err(|err| io::Error::new(err.kind(), err))
    };
    (done, completed)
}
