//! Reads stable records from the log, and uploads them.

use std::ops::Range;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tidelog_core::Error;
use tidelog_core::features::Internals;
use tidelog_core::partition::{append_time_at, wait_until_readable};
use tidelog_metadata::TierPolicy;
use tidelog_remote::{OBJECT_BYTES, ObjectBuilder};
use tidelog_state::archive::Row;
use tidelog_types::Offset;
use tidelog_types::sync::MutexExt;
use tokio::time::Instant;

use super::Leader;
use crate::worker::Oldest;
use crate::worker::copies::Source;
use crate::{StoreError, TieringRuntime, call_failed, failed};

impl Leader<'_> {
    /// The first offset that is not uploaded. Retention may have overtaken the archive.
    pub(super) fn upload_start(&self) -> Offset {
        self.partition.archive().extent.end.max(self.log_start())
    }

    /// The end of the records that can be uploaded now.
    pub(super) fn stable_end(&self) -> Offset {
        let view = self.partition.watermarks();
        self.partition.last_stable_offset(&view).min(view.readable)
    }

    /// Notes the age of the first record that waits.
    pub(super) async fn track_oldest(&self, policy: TierPolicy) {
        let offset = self.upload_start();
        let known = *self.shared.oldest.locked();
        let oldest = if !policy.is_backed_up() || offset >= self.partition.watermarks().readable {
            None
        } else if known.is_some_and(|known| known.offset == offset) {
            known
        } else {
            // If the record cannot be read, its upload reports that.
            let appended = append_time_at(&self.partition, offset).await.ok().flatten();
            let age_ms =
                appended.and_then(|time| u64::try_from(self.cx.core.now().0 - time.0).ok());
            Some(Oldest {
                offset,
                appended,
                age_then: Duration::from_millis(age_ms.unwrap_or(0)),
                seen_at: Instant::now(),
            })
        };
        *self.shared.oldest.locked() = oldest;
    }

    /// An object is due when it is old or full, or when it would let the replicas evict a segment.
    pub(super) fn is_upload_due(&self, policy: TierPolicy) -> bool {
        let start = self.upload_start();
        let end = self.stable_end();
        let is_old = || {
            self.shared.oldest.locked().is_some_and(|oldest| oldest.age() >= policy.upload_interval)
        };
        let is_full = || {
            self.partition.bytes_from(start).saturating_sub(self.partition.bytes_from(end))
                >= OBJECT_BYTES
        };
        start < end && (is_old() || self.partition.segment_start(end) > start || is_full())
    }

    /// Uploads and commits one object.
    pub(super) async fn upload(&mut self) -> Result<(), StoreError> {
        self.confirm().await?;
        let mut manifest = self.manifest().await?;
        if manifest.end() < self.log_start() {
            manifest.trim(self.log_start());
        }
        let offsets = manifest.end()..self.stable_end();
        if !offsets.is_empty() {
            manifest.push(self.put_records(offsets).await?);
        }
        self.commit(manifest).await
    }

    /// Uploads the records that are stable now, and the queues.
    pub(super) async fn flush(&mut self) -> Result<(), StoreError> {
        wait_until_readable(&self.partition, self.partition.watermarks().progress.high_watermark)
            .await
            .map_err(call_failed)?;
        let end = self.stable_end();
        if self.partition.archive().manifest.is_none() {
            self.open_archive().await?;
        }
        loop {
            self.upload().await?;
            if self.upload_start() >= end {
                return Ok(());
            }
        }
    }

    /// Uploads one object with the first of `offsets`.
    pub(super) async fn put_records(&self, offsets: Range<Offset>) -> Result<Row, StoreError> {
        self.put_from(Source::Disk, offsets).await?.map_err(call_failed)
    }

    /// Like [`Leader::put_records`], from any source. The inner error is that of the source.
    pub(super) fn put_from(
        &self,
        source: Source,
        offsets: Range<Offset>,
    ) -> BoxFuture<'_, Result<Result<Row, Error>, StoreError>> {
        async move {
            let _memory = self.cx.core.runtime::<TieringRuntime>().objects.acquire().await;
            let mut object = ObjectBuilder::new(offsets.start);
            while !object.is_full() && object.end() < offsets.end {
                let start = object.end();
                let block = match self.read_block(source, start..offsets.end).await {
                    Ok(block) => block,
                    // Another source may have the rest.
                    Err(_) if start > offsets.start => break,
                    Err(error) => return Ok(Err(error)),
                };
                object = self
                    .cx
                    .core
                    .env
                    .blocking(move || {
                        object.push(&block);
                        object
                    })
                    .await
                    .map_err(failed)?;
                assert!(object.end() > start, "each block adds offsets to the object");
            }
            let id = self.cx.new_id(object.end().0, self.term);
            self.cx.bucket.put_data(self.group(), id, object).await.map(Ok)
        }
        .boxed()
    }
}
