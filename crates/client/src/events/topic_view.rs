//! A view whose rows are the keys of a compacted, versioned topic.
//!
//! Rows in different partitions cannot be written atomically. So each row carries its own position in
//! every source partition that has changed it, and is replaced only at the version that was read.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures_util::stream::{self, StreamExt, TryStreamExt};
use tidelog_types::event::RecordPosition;
use tidelog_types::{Offset, TopicPartition};

use super::{Batch, Projection};
use crate::keys::{Append, AppendError, Expect, Keys};
use crate::{HandlerError, ReadRecord};

/// The header that lists the last source record of each partition, with commas.
const SOURCES: &str = "tidelog-sources";

/// How many rows are updated at a time.
const CONCURRENCY: usize = 32;

type RowKey = dyn Fn(&ReadRecord) -> Option<Bytes> + Send + Sync;
type Fold = dyn Fn(Option<Bytes>, &ReadRecord) -> Result<Option<Bytes>, HandlerError> + Send + Sync;

/// A [`Projection`] into a topic that has `key.versions` and should be compacted. Read it with
/// [`Keys`].
#[derive(derive_more::Debug)]
#[debug("TopicView {{ rows: {rows:?}, .. }}")]
pub struct TopicView {
    rows: Keys,
    key: Box<RowKey>,
    fold: Box<Fold>,
}

impl TopicView {
    /// Creates a view. `key` returns the row that a record changes, if any. `fold` returns that row's
    /// new value from its old one, where `None` is a row that does not exist.
    pub fn new(
        rows: Keys,
        key: impl Fn(&ReadRecord) -> Option<Bytes> + Send + Sync + 'static,
        fold: impl Fn(Option<Bytes>, &ReadRecord) -> Result<Option<Bytes>, HandlerError>
        + Send
        + Sync
        + 'static,
    ) -> Self {
        Self { rows, key: Box::new(key), fold: Box::new(fold) }
    }

    /// Applies the records, which are from one partition, that the row does not have yet.
    async fn update(&self, key: Bytes, records: Vec<ReadRecord>) -> Result<(), HandlerError> {
        loop {
            let row = self.rows.get(key.clone()).await?;
            let mut sources = sources(row.record.as_ref());
            let is_own = |it: &RecordPosition| {
                (&it.topic, it.partition) == (&records[0].topic, records[0].partition)
            };
            let applied = sources.iter().find(|it| is_own(it)).map(|it| it.offset);
            let new = &records[records.partition_point(|record| Some(record.offset) <= applied)..];
            let Some(last) = new.last() else { return Ok(()) };
            let value = new.iter().try_fold(row.value().cloned(), &self.fold)?;
            sources.retain(|it| !is_own(it));
            sources.push(RecordPosition::new(last.topic.clone(), last.partition, last.offset));
            let sources = Vec::from_iter(sources.iter().map(ToString::to_string)).join(",");
            let append = Append::new().record(Some(key.clone()), value).header(SOURCES, sources);
            match self.rows.append(append.expect(key.clone(), Expect::Version(row.version))).await {
                // Another source partition has changed the row.
                Err(AppendError::Conflict(_)) => {}
                result => return Ok(result.map(drop)?),
            }
        }
    }
}

impl Projection for TopicView {
    /// Each row has its own position.
    async fn position(&self, _: &TopicPartition) -> Result<Option<Offset>, HandlerError> {
        Ok(None)
    }

    async fn apply(&self, batch: Batch) -> Result<(), HandlerError> {
        let mut rows = BTreeMap::<_, Vec<_>>::new();
        for record in batch.records {
            if let Some(key) = (self.key)(&record) {
                rows.entry(key).or_default().push(record);
            }
        }
        let updates =
            Vec::from_iter(rows.into_iter().map(|(key, records)| self.update(key, records)));
        stream::iter(updates).buffer_unordered(CONCURRENCY).try_collect().await
    }
}

fn sources(row: Option<&ReadRecord>) -> Vec<RecordPosition> {
    let text =
        row.and_then(|row| std::str::from_utf8(row.header(SOURCES)?).ok()).unwrap_or_default();
    text.split(',').filter_map(|source| source.parse().ok()).collect()
}
