//! A baseline workload that writes directly to the brokers' disk, bypassing the brokers. It shows
//! how much produce latency comes from disk contention alone, which no broker can prevent.

use std::fs::File;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::try_join_all;
use tokio::task::spawn_blocking;
use tokio::time::interval;

use super::super::payload::Payloads;
use super::super::progress::Counter;
use super::super::topic::REPLICAS;

/// The size of each write. It matches a typical log entry of the hot-partition workload, which
/// produces to one partition as fast as possible.
const WRITE_BYTES: u32 = 512 * 1024;

/// Imitates the disk writes of the hot-partition workload, which floods one partition with records.
/// It appends the same number of bytes to plain files, one per replica, and syncs them.
#[derive(Clone)]
pub(super) struct Bystander {
    /// The directory for the files. The files are not deleted during the benchmark, because freeing
    /// their blocks could stall the disk during the next measurement.
    dir: PathBuf,
    /// The bytes written so far, over all rounds, by the workload that floods one partition.
    hot: Arc<Counter>,
    turn: Duration,
    payloads: Payloads,
}

impl Bystander {
    pub(super) fn new(dir: &Path, hot: Arc<Counter>, turn: Duration) -> Self {
        Self { dir: dir.to_owned(), hot, turn, payloads: Payloads::random(WRITE_BYTES) }
    }

    /// Writes until `written`, the bytes written per file, has caught up with the bytes that the
    /// hot-partition workload wrote. The writes are spread evenly over the duration of one
    /// measurement. After the last write this waits forever, so it returns only on error.
    pub(super) async fn write(&self, written: &Counter) -> io::Result<()> {
        let remaining = self.hot.bytes().saturating_sub(written.bytes());
        let writes = u32::try_from(remaining / u64::from(WRITE_BYTES)).unwrap_or(u32::MAX).max(1);
        let mut ticks = interval(self.turn / writes);
        for number in 0..writes {
            ticks.tick().await;
            let bytes = self.payloads.of(number.into());
            try_join_all((0..REPLICAS).map(|replica| self.append(replica, bytes.clone()))).await?;
            written.add(1, WRITE_BYTES.into());
        }
        std::future::pending().await
    }

    async fn append(&self, replica: u32, bytes: Bytes) -> io::Result<()> {
        let path = self.dir.join(format!("bystander-{replica}"));
        let append = move || {
            let mut file = File::options().create(true).append(true).open(path)?;
            file.write_all(&bytes)?;
            file.sync_data()
        };
        spawn_blocking(append).await?
    }
}
