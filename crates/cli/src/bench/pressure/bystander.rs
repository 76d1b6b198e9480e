//! A writer that is no broker and shares only the disk with them: what it does to the quiet load, no broker can prevent.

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
use super::super::watched::Counter;
use super::REPLICAS;

/// Bytes of each write: as many as an entry of a hot partition has.
const WRITE_BYTES: u32 = 512 * 1024;

/// Appends and syncs, in a file for each replica, as much in a turn as the hot partition did in its last.
#[derive(Clone)]
pub(super) struct Bystander {
    /// Where its files are. They only grow: a disk that is told of deleted ones may stand still in the next turn.
    dir: PathBuf,
    /// What the hot partition has written, in all its turns.
    hot: Arc<Counter>,
    turn: Duration,
    payloads: Payloads,
}

impl Bystander {
    pub(super) fn new(dir: &Path, hot: Arc<Counter>, turn: Duration) -> Self {
        Self { dir: dir.to_owned(), hot, turn, payloads: Payloads::random(WRITE_BYTES) }
    }

    /// Spreads what it owes over a turn, and counts the bytes of one file in `written`. Returns only with an error.
    pub(super) async fn write(&self, written: &Counter) -> io::Result<()> {
        let owed = self.hot.bytes().saturating_sub(written.bytes());
        let writes = u32::try_from(owed / u64::from(WRITE_BYTES)).unwrap_or(u32::MAX).max(1);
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
