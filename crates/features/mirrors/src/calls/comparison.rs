//! Walks through a partition's records in both clusters, in offset order.
//!
//! A record that only one cluster has needs a cause: a failover's gap, or compaction. Compaction explains a
//! tombstone, and a record whose key has a later one.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use tidelog_core::Error;
use tidelog_core::partition::{LogReader, is_visible, wait_until_readable};
use tidelog_proto::v1::{OneSidedKey, VerifyMirrorRequest, VerifyMirrorResponse};
use tidelog_raft::Partition;
use tidelog_types::transaction::Isolation;
use tidelog_types::{CollectTree, Offset};
use tokio::time::sleep;

use crate::link::Link;
use crate::records::{Digest, Page, digests};
use crate::source::{Bound, Fetched, Layout, Located, Wanted, failed, fetch, list_offsets};

const READ_BYTES: usize = 256 << 10;

/// The most keys that wait for a later record. Further one-sided records are only counted.
const UNEXPLAINED_MAX: usize = 100_000;

pub(super) struct Comparison<'a> {
    link: &'a Link,
    partition: &'a Partition,
    at: Located,
    /// Whether compaction may explain a missing record.
    is_compacted: bool,
    theirs: VecDeque<Digest>,
    source_has_holes: bool,
    source_end: Option<Offset>,
    /// The offsets of one-sided records, by the hash of their key.
    unexplained: BTreeMap<u64, u64>,
    result: VerifyMirrorResponse,
}

impl<'a> Comparison<'a> {
    pub(super) fn new(
        link: &'a Link,
        layout: &Layout,
        partition: &'a Partition,
        source_id: u128,
        request: &VerifyMirrorRequest,
    ) -> Result<Self, Error> {
        let config = link.cluster.machine().topic_config(partition.group().topic);
        Ok(Self {
            link,
            partition,
            at: layout.locate(&request.topic, source_id, request.partition)?,
            is_compacted: config.is_some_and(|config| config.compaction.is_some()),
            theirs: VecDeque::new(),
            source_has_holes: false,
            source_end: None,
            unexplained: request
                .unexplained
                .iter()
                .take(UNEXPLAINED_MAX)
                .map(|key| (key.key_hash, key.offset))
                .collect_tree(),
            result: VerifyMirrorResponse::default(),
        })
    }

    /// Accounts for the records that the source has below the copy's log start.
    pub(super) async fn compare_starts(&mut self, start: Offset) -> Result<(), Error> {
        let Link { core, cluster, source, name, .. } = self.link;
        let mut connection = source.connect(core, &self.at.address).await?;
        let theirs =
            list_offsets(&mut connection, &[&self.at], Bound::LogStart).await?.remove(0)?;
        source.release(connection);
        self.result.uncompared += start.0.saturating_sub(theirs.0);
        let topic = self.partition.group().topic;
        let machine = cluster.machine();
        let has_rejoined = self.partition.write_state().mirrored_from > Offset::ZERO;
        if theirs < start && machine.follows_log_start(topic) && !has_rejoined {
            self.differ(theirs, &format!("was trimmed only in the copy: delete the topic here, and mirror {name} copies it again"));
        }
        Ok(())
    }

    /// Compares the first records of `offsets`, and returns where to continue.
    pub(super) async fn compare_page(
        &mut self,
        offsets: Range<Offset>,
        bytes: usize,
    ) -> Result<Offset, Error> {
        match self.fetch(offsets.start, bytes).await? {
            Ok(page) => self.compare_with(&page, offsets).await,
            Err(log_start) if log_start > offsets.start => {
                self.result.uncompared += self
                    .partition
                    .write_state()
                    .gaps
                    .records_in(offsets.start..log_start.min(offsets.end));
                Ok(log_start)
            }
            Err(_) => {
                self.result.difference =
                    format!("the source's log ends before offset {}", offsets.end);
                Ok(offsets.start)
            }
        }
    }

    /// Compares the source's first records from `from` on, if it has any. It has none after a planned
    /// promotion, unless it has rejoined or a producer has stayed behind.
    pub(super) async fn look_beyond(&mut self, from: Offset, bytes: usize) -> Result<(), Error> {
        if let Ok(page) = self.fetch(from, bytes).await?
            && !page.batches.is_empty()
        {
            self.compare_with(&page, from..page.next).await?;
            self.unexplained.clear();
        }
        if self.has_difference() {
            self.result.difference += ": a producer has written to the source since the promotion";
        }
        Ok(())
    }

    pub(super) const fn has_difference(&self) -> bool {
        !self.result.difference.is_empty()
    }

    /// Whether earlier records could add nothing to a proof.
    pub(super) const fn has_evidence(&self) -> bool {
        self.has_difference() || self.result.equal > 0 || self.result.uncompared > 0
    }

    /// Moves `end` back across a gap.
    pub(super) fn records_end(&self, end: Offset) -> Offset {
        self.partition.write_state().gaps.records_end(end)
    }

    pub(super) fn into_proof(self) -> VerifyMirrorResponse {
        self.result
    }

    pub(super) fn finish(mut self, next: Offset) -> VerifyMirrorResponse {
        let is_at_both_ends = self.source_end.is_some_and(|end| {
            end.max(self.partition.watermarks().progress.high_watermark) <= next
        });
        if let Some(offset) = self.unexplained.values().min().filter(|_| is_at_both_ends) {
            self.differ(
                Offset(*offset),
                "has a record in only one cluster, and no later record has its key",
            );
        }
        let unexplained = self
            .unexplained
            .into_iter()
            .map(|(key_hash, offset)| OneSidedKey { key_hash, offset })
            .collect();
        VerifyMirrorResponse { next_offset: next.to_wire(), unexplained, ..self.result }
    }

    /// Returns the source's records or, if it lacks the offset `from`, a lower bound of its log start.
    async fn fetch(
        &mut self,
        from: Offset,
        bytes_max: usize,
    ) -> Result<Result<Page, Offset>, Error> {
        let Link { core, source, .. } = self.link;
        let mut connection = source.connect(core, &self.at.address).await?;
        let mut response =
            fetch(&mut connection, None, &[Wanted { at: &self.at, from, bytes_max }], bytes_max)
                .await?;
        source.release(connection);
        sleep(response.throttle).await;
        let data = match response.partitions.pop().expect("one partition was fetched")? {
            Fetched::Data(data) if data.high_watermark > from.to_wire() => data,
            Fetched::Data(_) => return Ok(Err(Offset::ZERO)),
            Fetched::OutOfRange { log_start } => return Ok(Err(log_start)),
        };
        self.source_end = Offset::from_wire(data.high_watermark);
        let page = Page::of(core, data, from, source.origin()).await?;
        if page.next == from {
            return Err(failed(
                page.defect
                    .unwrap_or_else(|| format!("the source returns no records at offset {from}")),
            ));
        }
        Ok(Ok(page))
    }

    async fn compare_with(&mut self, page: &Page, offsets: Range<Offset>) -> Result<Offset, Error> {
        let end = offsets.end.min(page.next);
        self.theirs = page.digests_below(&self.link.core, end).await?.into();
        self.source_has_holes = page.has_holes;
        self.read_copy(offsets.start..end.min(self.partition.watermarks().progress.high_watermark))
            .await?;
        self.pass_theirs_below(end);
        Ok(end)
    }

    async fn read_copy(&mut self, offsets: Range<Offset>) -> Result<(), Error> {
        wait_until_readable(self.partition, offsets.end).await?;
        let mut reader = LogReader::new(self.partition.clone(), Isolation::ReadCommitted);
        let mut next = offsets.start;
        while next < offsets.end {
            let read = reader.read(&self.link.core, next, READ_BYTES).await?;
            next = read.batches.last().map_or(offsets.end, |last| last.next_offset());
            for batch in read.batches {
                if is_visible(&batch, &read.aborted) {
                    let ours = digests(&self.link.core, vec![batch]).await?.into_iter();
                    ours.filter(|ours| offsets.contains(&ours.offset))
                        .for_each(|ours| self.compare(ours));
                }
            }
        }
        Ok(())
    }

    fn compare(&mut self, ours: Digest) {
        self.pass_theirs_below(ours.offset);
        self.unexplained.remove(&ours.key);
        let theirs = self.theirs.front().filter(|theirs| theirs.offset == ours.offset).copied();
        self.theirs.drain(..usize::from(theirs.is_some()));
        match theirs {
            Some(theirs) if theirs == ours => self.result.equal += 1,
            Some(_) => self.differ(ours.offset, "has different records in the two clusters"),
            None if self.source_has_holes && self.is_compacted => self.count_compacted(ours),
            // The source has skipped it in a failover.
            None if self.source_has_holes
                && ours.offset < self.partition.write_state().mirrored_from =>
            {
                self.result.one_sided += 1
            }
            None => self.differ(ours.offset, "has a record only in the copy"),
        }
    }

    /// Accounts for the source's records that the copy lacks.
    fn pass_theirs_below(&mut self, end: Offset) {
        while let Some(theirs) = self.theirs.front().copied().filter(|theirs| theirs.offset < end) {
            self.theirs.pop_front();
            self.unexplained.remove(&theirs.key);
            let offset = theirs.offset;
            let writes = self.partition.write_state();
            if offset < writes.mirrored_from && writes.gaps.records_in(offset..offset.next()) == 0 {
                self.result.one_sided += 1;
            } else if self.is_compacted
                && offset < self.partition.watermarks().progress.compaction.to
            {
                self.count_compacted(theirs);
            } else {
                self.differ(offset, "has a record only at the source");
            }
        }
    }

    fn count_compacted(&mut self, record: Digest) {
        self.result.one_sided += 1;
        if !record.is_tombstone && self.unexplained.len() < UNEXPLAINED_MAX {
            self.unexplained.insert(record.key, record.offset.0);
        }
    }

    fn differ(&mut self, offset: Offset, how: &str) {
        if !self.has_difference() {
            self.result.difference = format!("offset {offset} {how}");
        }
    }
}
