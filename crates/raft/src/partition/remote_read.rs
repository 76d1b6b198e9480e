//! Reads the records that this replica has evicted, or that a restore has left in the object store.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tidelog_remote::{self as remote, Access, Block, RemoteLog};
use tidelog_types::batch::{Info, newest_in_batch, record_at};
use tidelog_types::{Offset, Timestamp};
use tokio::time::timeout;

use super::Partition;
use super::read::{ReadError, storage};
use crate::environment::executor;

/// How long a read waits. Its download continues, so a retry gets further.
const TIMEOUT: Duration = Duration::from_secs(10);

impl Partition {
    /// Whether a read at `offset` goes to the object store.
    #[must_use]
    pub fn is_remote(&self, offset: Offset) -> bool {
        self.tier.archive().is_some()
            && offset < self.local_start()
            && offset >= self.progress.borrow().log_start
    }

    /// Starts the downloads that a read at `from` needs, and returns a future for their end. Returns
    /// `None` if the read would not wait. The future does not keep the replica open.
    #[must_use]
    pub fn download(&self, from: Offset) -> Option<BoxFuture<'static, ()>> {
        let log = Arc::clone(self.remote.as_ref().filter(|_| self.is_remote(from))?);
        let archive = self.archive();
        let mut ready = async move { log.ready(&archive, from).await }.boxed();
        (&mut ready).now_or_never().is_none().then_some(ready)
    }

    /// Like [`Partition::read_shared`], from the object store and with the aborted transactions. A read
    /// of more than one byte is taken to be part of a replay.
    ///
    /// # Errors
    /// See [`ReadError`]. A failure of the store is never reported as out of range.
    pub fn read_remote(
        &self,
        from: Offset,
        bytes_max: usize,
    ) -> BoxFuture<'_, Result<Block, ReadError>> {
        let access = if bytes_max > 1 { Access::Until(self.local_start()) } else { Access::Once };
        self.read_block(from, bytes_max, access).boxed()
    }

    /// Finds the first record below `end` whose timestamp is at least `time`.
    pub(super) async fn remote_offset_at(
        &self,
        time: Timestamp,
        end: Offset,
    ) -> Result<Option<(Offset, Timestamp)>, ReadError> {
        let mut from = self.progress.borrow().log_start;
        while from < end {
            let archive = self.archive();
            let found = self
                .bounded(from, self.remote_log()?.block_with_time(&archive, from, end, time))
                .await?;
            let Some(start) = found else { break };
            let block = self.read_block(start, usize::MAX, Access::Once).await?;
            from = block.end().unwrap_or(end);
            let found = executor::read(&*self.executor, move || search(block, start, time))
                .await
                .map_err(storage)?;
            if found.is_some() {
                return Ok(found);
            }
        }
        Ok(None)
    }

    pub(super) async fn remote_append_time(&self, offset: Offset) -> Result<Timestamp, ReadError> {
        self.bounded(offset, self.remote_log()?.append_time(&self.archive(), offset)).await
    }

    async fn read_block(
        &self,
        from: Offset,
        bytes_max: usize,
        access: Access,
    ) -> Result<Block, ReadError> {
        self.bounded(from, self.remote_log()?.read(&self.archive(), from, bytes_max, access)).await
    }

    fn remote_log(&self) -> Result<&Arc<RemoteLog>, ReadError> {
        self.remote.as_ref().ok_or_else(|| {
            ReadError::Storage(
                "the records are in the object store, but this broker has no remote.url".to_owned(),
            )
        })
    }

    async fn bounded<T>(
        &self,
        offset: Offset,
        read: impl Future<Output = Result<T, remote::Error>>,
    ) -> Result<T, ReadError> {
        let slow = |_| {
            ReadError::Storage(format!(
                "the object store has not delivered offset {offset} within {} s",
                TIMEOUT.as_secs()
            ))
        };
        timeout(TIMEOUT, read).await.map_err(slow)?.map_err(|err| {
            match self.progress.borrow().log_start {
                log_start if offset < log_start => {
                    ReadError::Retry(format!("offset {offset} was deleted during the read"))
                }
                _ if err.is_damage() => ReadError::Lost(format!(
                    "cannot read offset {offset}: {err}; run `tidelog remote check --read`"
                )),
                _ => ReadError::Storage(err.to_string()),
            }
        })
    }
}

fn search(block: Block, start: Offset, time: Timestamp) -> Option<(Offset, Timestamp)> {
    block.batches.into_iter().find_map(|batch| {
        let bytes = batch.into_bytes();
        let info = Info::read(&bytes).ok().filter(|info| newest_in_batch(info, &bytes) >= time)?;
        record_at(&info, &bytes, time, start)
    })
}
