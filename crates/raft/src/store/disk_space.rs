//! The states of a disk, and waiting for free space.

use std::io;
use std::time::Duration;

use tidelog_log as log;
use tidelog_types::RaftGroupId;
use tokio::time::sleep;
use tracing::error;

use crate::environment::executor::{self, Executor};

/// The state of a node's disk, from best to worst.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum DiskSpace {
    /// There is enough free space.
    #[default]
    Enough,
    /// Free space is below the minimum. The node rejects batches from producers.
    Low,
    /// Free space is below half the minimum. The node also rejects records from leaders.
    VeryLow,
    /// A write has failed for lack of space and is waiting to be retried. The node gives up its
    /// leaderships.
    Full,
    /// A write has been stuck for seconds, whatever the free space. The node gives up its
    /// leaderships.
    Hangs,
}

/// The retry interval for a truncation or snapshot install on a full disk. It is long because a
/// snapshot may be large.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);

/// Runs `work` for `group`, and retries while the disk is full. openraft would stop permanently if
/// it saw the error.
pub(crate) async fn retry_while_full<T: Send + 'static>(
    executor: &dyn Executor,
    group: RaftGroupId,
    work: impl Fn() -> Result<T, log::Error> + Clone + Send + 'static,
) -> io::Result<T> {
    let mut was_logged = false;
    loop {
        match executor::run(executor, work.clone()).await? {
            Err(log::Error::Full) => {
                if !std::mem::replace(&mut was_logged, true) {
                    error!(%group, "the disk is full: a log truncation or snapshot install is waiting for free space");
                }
                sleep(RETRY_INTERVAL).await;
            }
            done => return done.map_err(io::Error::other),
        }
    }
}
