//! The states of a disk, and waiting for free space.

use std::io;
use std::time::Duration;
use tidelog_proto::v1;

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

/// Why a node should neither lead nor receive new replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, derive_more::Display)]
pub enum StorageFault {
    /// The free space is below the minimum.
    #[display("the disk is nearly full")]
    LowSpace,
    /// The file system can create almost no more files.
    #[display("the disk is out of inodes")]
    NoInodes,
    /// A write has been stuck for seconds.
    #[display("the disk is not responding")]
    Hangs,
    /// The replica of the metadata has stopped.
    #[display("the metadata replica has failed")]
    MetadataFailed,
}

impl StorageFault {
    /// Whether the node's replicas must be rebuilt elsewhere if the fault lasts. A full disk is
    /// relieved instead.
    #[must_use]
    pub const fn is_failure(self) -> bool {
        !matches!(self, Self::LowSpace)
    }

    pub(crate) const fn to_proto(self) -> v1::StorageFault {
        match self {
            Self::LowSpace => v1::StorageFault::LowSpace,
            Self::NoInodes => v1::StorageFault::NoInodes,
            Self::Hangs => v1::StorageFault::Hangs,
            Self::MetadataFailed => v1::StorageFault::MetadataFailed,
        }
    }

    pub(crate) const fn from_proto(fault: v1::StorageFault) -> Self {
        match fault {
            v1::StorageFault::LowSpace | v1::StorageFault::Unspecified => Self::LowSpace,
            v1::StorageFault::NoInodes => Self::NoInodes,
            v1::StorageFault::Hangs => Self::Hangs,
            v1::StorageFault::MetadataFailed => Self::MetadataFailed,
        }
    }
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
