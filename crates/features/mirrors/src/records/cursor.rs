//! Copies one partition: decides what to fetch, and acts on the source's response.
//!
//! A source can lose records, for example in an unclean election, and then reuse their offsets. So
//! after every error, reconnection and leader change, the cursor first fetches its last record, the
//! *anchor*, again.

use std::sync::Arc;
use std::time::Duration;

use tidelog_core::features::Internals;
use tidelog_core::limits::Backoff;
use tidelog_core::partition::{
    Serving, append_mirrored, batch_at, propose_error, wait_until_readable,
};
use tidelog_core::{Core, Error};
use tidelog_kafka_wire::messages::fetch::PartitionData;
use tidelog_metadata::Section;
use tidelog_raft::Partition;
use tidelog_state::partition::{ModeCommand, SourceCheckpoint};
use tidelog_types::batch::Batch;
use tidelog_types::sync::MutexExt;
use tidelog_types::{ErrorCode, Offset, Term, Timestamp, TopicName};
use tokio::time::Instant;
use tracing::{debug, error, info, warn};

use super::decisions::{OutOfRange, confirms_anchor, is_older, trim_offset};
use super::page::decided_end;
use super::{Digest, Observation, Page, digests};
use crate::MirrorRuntime;
use crate::link::Link;
use crate::seeds::LocalSeed;
use crate::source::{Fetched, Located, failed, says_gone};

const BACKOFF: Backoff = Backoff::between(Duration::from_millis(100), Duration::from_secs(3));
/// How long a source must deny a topic or an offset before the partition stops. A broker with
/// stale metadata does the same for a moment.
const DENIAL_GRACE: Duration = Duration::from_secs(10);
/// The same for a high watermark below the copy's end. That of a new Kafka leader can lag until its
/// in-sync replicas have shrunk.
const LOW_WATERMARK_GRACE: Duration = Duration::from_secs(120);
/// The source's end is saved whenever it is this far beyond what a successor would assume.
const UNSAVED_OFFSETS_MAX: u64 = 100_000;
/// How often the time of a complete copy is saved, with and without new records. A failover reports the
/// saved time if the leader has changed since the source was lost.
const SAVE_INTERVAL: Duration = Duration::from_secs(10);
const IDLE_SAVE_INTERVAL: Duration = Duration::from_secs(600);

/// One mirror partition, for one term and one revision of its write mode.
#[derive(Debug)]
pub(super) struct Cursor {
    core: Arc<Core>,
    pub(super) partition: Partition,
    pub(super) topic: TopicName,
    pub(super) source_id: u128,
    pub(super) tenure: (Term, u64),
    /// The source's leader that has confirmed the anchor.
    pub(super) confirmed_by: Option<Located>,
    /// When the cursor may fetch again.
    pub(super) due: Instant,
    /// When it last got records.
    pub(super) served: Instant,
    /// Whether it fetches alone, to find the partition that has made a response too large.
    pub(super) is_alone: bool,
    backoff: Backoff,
    suspect_since: Option<Instant>,
    /// Since when the source has had records for the cursor, but returned none.
    empty_since: Option<Instant>,
    seen: Observation,
    /// Whether it may still find records in a seed.
    has_seed: bool,
}

/// Where a cursor stood when it fetched.
#[derive(Debug)]
pub(super) struct Position {
    pub(super) at: Located,
    pub(super) anchor: Option<Digest>,
    /// Whether neither a quota nor the records of other partitions can have kept its own out of the response.
    pub(super) had_room: bool,
    /// When the fetch was sent.
    pub(super) sent: Timestamp,
    end: Offset,
}

impl Position {
    pub(super) fn fetch_offset(&self) -> Offset {
        self.anchor.map_or(self.end, |anchor| anchor.offset)
    }
}

impl Cursor {
    pub(super) fn new(core: &Arc<Core>, serving: &Serving, revision: u64, source_id: u128) -> Self {
        let partition = serving.partition().clone();
        let earlier =
            core.runtime::<MirrorRuntime>().observations.locked().get(&partition.group()).cloned();
        let mut seen = earlier.unwrap_or_default();
        seen.caught_up = seen.caught_up.max(partition.write_state().source.caught_up);
        Self {
            core: Arc::clone(core),
            partition,
            topic: serving.replica.topic.clone(),
            source_id,
            tenure: (serving.term, revision),
            confirmed_by: None,
            due: Instant::now(),
            served: Instant::now(),
            is_alone: false,
            backoff: BACKOFF,
            suspect_since: None,
            empty_since: None,
            seen,
            has_seed: true,
        }
    }

    /// The local replica that has the next records, if there is one.
    pub(super) fn seed(&mut self, link: &Link) -> Option<LocalSeed> {
        let end = self.partition.watermarks().progress.high_watermark;
        let seed = self.has_seed.then(|| LocalSeed::find(link, self.partition.group())).flatten();
        let seed = seed.filter(|seed| end < seed.offsets.end);
        self.has_seed = seed.is_some();
        seed.filter(|seed| seed.offsets.contains(&end))
    }

    /// Copies the next records from a seed. If it cannot be read, the source has them too.
    pub(super) async fn copy_from(&mut self, link: &Link, seed: &LocalSeed) -> Result<(), Error> {
        let end = self.partition.watermarks().progress.high_watermark;
        let Some((batches, next)) = seed.read(&self.core, end).await else {
            self.has_seed = false;
            return Ok(());
        };
        self.confirmed_by = None;
        self.append(link, end, batches, next).await?;
        // The source's tombstones have been expiring since then.
        self.seen.caught_up = self.seen.caught_up.into_iter().chain(seed.since).min();
        Ok(())
    }

    /// Decides what to fetch from the leader `at`.
    pub(super) async fn position(&self, at: Located) -> Result<Position, Error> {
        let progress = self.partition.watermarks().progress;
        let mut position = Position {
            at,
            anchor: None,
            had_room: false,
            sent: Timestamp(0),
            end: progress.high_watermark,
        };
        if self.confirmed_by.as_ref() == Some(&position.at) {
            return Ok(position);
        }
        let writes = self.partition.write_state();
        let records_end = writes.gaps.records_end(position.end);
        if records_end > progress.log_start.max(writes.mirrored_from) {
            wait_until_readable(&self.partition, records_end).await?;
            let last = batch_at(&self.core, &self.partition, Offset(records_end.0 - 1)).await?;
            position.anchor = digests(&self.core, Vec::from_iter(last)).await?.pop();
        }
        Ok(position)
    }

    /// Acts on the source's response to a fetch from `position`.
    pub(super) async fn advance(
        &mut self,
        link: &Link,
        position: Position,
        fetched: Fetched,
    ) -> Result<(), Error> {
        let end = position.end;
        match fetched {
            Fetched::OutOfRange { log_start } => {
                match OutOfRange::explain(log_start, position.fetch_offset(), end) {
                    OutOfRange::RecordsDeleted => self.skip(link, end, log_start).await?,
                    OutOfRange::AnchorDeleted => {}
                    OutOfRange::Truncated => {
                        let problem = format!(
                            "the source has lost records: its log ends before offset {end}"
                        );
                        return self.deny(link, problem).await;
                    }
                }
            }
            Fetched::Data(data) if data.high_watermark < end.to_wire() => {
                let problem = format!(
                    "the source has lost records: it ends at offset {}, but the copy at {end}",
                    data.high_watermark
                );
                return self.suspect(link, problem, LOW_WATERMARK_GRACE).await;
            }
            Fetched::Data(data) => {
                self.seen.set_end(Offset(data.high_watermark.unsigned_abs()));
                match position.anchor {
                    None => self.copy(link, data, &position).await?,
                    Some(anchor) => {
                        if !self.confirm(link, data, anchor, end).await? {
                            return self.check_progress(&position, true);
                        }
                    }
                }
            }
        }
        self.confirmed_by = Some(position.at);
        self.suspect_since = None;
        Ok(())
    }

    /// Publishes the outcome of a round, and backs off after an error.
    pub(super) fn finish(&mut self, outcome: Result<(), Error>) {
        if let Err(error) = outcome {
            debug!(group = %self.partition.group(), err = error.message, "cannot copy a mirror partition");
            // A throttled mirror must not spend its quota on the anchor.
            self.confirmed_by.take_if(|_| error.error_code() != Ok(ErrorCode::QuotaExceeded));
            self.due = Instant::now() + self.backoff.next_delay();
            self.seen.set_problem(error.message);
        }
        self.core
            .runtime::<MirrorRuntime>()
            .observations
            .locked()
            .insert(self.partition.group(), self.seen.clone());
    }

    /// Fails with `problem`, and stops the partition if the source insists.
    pub(super) async fn deny(&mut self, link: &Link, problem: String) -> Result<(), Error> {
        self.suspect(link, problem, DENIAL_GRACE).await
    }

    /// Stops the partition until an operator resumes the mirror, and fails with `reason`.
    pub(super) async fn stop(&self, link: &Link, reason: String) -> Result<(), Error> {
        let error = failed(reason);
        self.save(link, |checkpoint| checkpoint.stop.clone_from(&error.message)).await?;
        let partition = self.partition.group().partition;
        if says_gone(&error.message) {
            info!(mirror = link.name, topic = %self.topic, %partition, "the source has deleted a mirror topic");
        } else {
            error!(mirror = link.name, topic = %self.topic, %partition, err = error.message, "a mirror partition has stopped");
        }
        Err(error)
    }

    async fn suspect(
        &mut self,
        link: &Link,
        problem: String,
        grace: Duration,
    ) -> Result<(), Error> {
        if self.suspect_since.get_or_insert_with(Instant::now).elapsed() < grace {
            return Err(failed(problem));
        }
        self.stop(link, problem).await
    }

    /// Checks that the anchor is still the source's last record below `end`. Returns `false` if the
    /// response had no room for it.
    async fn confirm(
        &mut self,
        link: &Link,
        data: PartitionData,
        anchor: Digest,
        end: Offset,
    ) -> Result<bool, Error> {
        let page = Page::of(&self.core, data, anchor.offset, link.source.origin()).await?;
        let found = page.digests_below(&self.core, end).await?;
        let compacted = self.partition.watermarks().progress.compaction.tombstones_to;
        let problem = match page.defect {
            None if page.next == anchor.offset => return Ok(false),
            Some(defect) if page.next == anchor.offset => defect,
            _ if confirms_anchor(anchor, found, page.has_holes, compacted) => return Ok(true),
            _ => format!(
                "the source has lost records: its log differs from the copy at offset {}",
                anchor.offset
            ),
        };
        self.stop(link, problem).await.map(|()| false)
    }

    async fn copy(
        &mut self,
        link: &Link,
        data: PartitionData,
        position: &Position,
    ) -> Result<(), Error> {
        let end = position.end;
        let arrived = self.core.now();
        let source_end = Offset(data.high_watermark.unsigned_abs());
        let log_start = Offset::from_wire(data.log_start_offset).unwrap_or_default();
        let stable = decided_end(&data);
        let page = Page::of(&self.core, data, end, link.source.origin()).await?;
        let retention = self.tombstone_retention(link);
        if page.has_holes
            && self.has_records()
            && is_older(self.seen.caught_up, arrived, retention)
            && !self.seen.is_idle_since_start(source_end)
        {
            let item = format!("tombstones:{}", self.topic);
            if !link.ledger().has(Section::Accepted, &item) {
                let reason = format!(
                    "the copy fell more than delete.retention.ms behind, so it may have missed a tombstone: raise that at the source and delete the topic here to copy it again, or run `tidelog mirror accept {} {item}` and resume",
                    link.name
                );
                return self.stop(link, reason).await;
            }
        }
        self.check_progress(position, page.next == end && end < stable && page.defect.is_none())?;
        if page.next > end {
            self.served = Instant::now();
            self.append(link, end, page.batches, page.next).await?;
        }
        self.backoff = BACKOFF;
        self.seen.record(page.next, stable, source_end, arrived);
        self.seen.confirm(page.next, source_end, position.sent);
        if let Some(defect) = page.defect {
            return self.stop(link, defect).await;
        }
        self.trim(link, log_start, page.next, self.has_own_retention(link)).await?;
        let saved = &self.partition.write_state().source;
        let usual = if source_end > saved.end { SAVE_INTERVAL } else { IDLE_SAVE_INTERVAL };
        let interval = retention.map(|retention| (retention / 4).max(Duration::from_secs(1)));
        let interval = Some(interval.map_or(usual, |interval| interval.min(usual)));
        let is_due = saved.caught_up.is_none()
            || source_end > saved.end.max(page.next).plus(UNSAVED_OFFSETS_MAX)
            || self.seen.caught_up.is_some_and(|now| is_older(saved.caught_up, now, interval));
        if is_due { self.save(link, |_| ()).await } else { Ok(()) }
    }

    /// Fails if the source keeps returning nothing below its high watermark.
    fn check_progress(&mut self, position: &Position, is_empty: bool) -> Result<(), Error> {
        self.empty_since =
            self.empty_since.or(position.had_room.then(Instant::now)).filter(|_| is_empty);
        if self.empty_since.is_none_or(|since| since.elapsed() < DENIAL_GRACE) {
            return Ok(());
        }
        Err(failed(format!(
            "the source returns no records at offset {}, which is below its high watermark",
            position.fetch_offset()
        )))
    }

    /// Continues at the source's log start.
    async fn skip(&self, link: &Link, end: Offset, log_start: Offset) -> Result<(), Error> {
        let has_records = self.has_records();
        if has_records || self.seen.caught_up.is_some() {
            self.save(link, |checkpoint| checkpoint.lost = Some((end..log_start, self.core.now())))
                .await?;
            let partition = self.partition.group().partition;
            warn!(mirror = link.name, topic = %self.topic, %partition, from = %end, to = %log_start, "the source deleted records before they were copied");
        }
        self.append(link, end, Vec::new(), log_start).await?;
        self.trim(link, log_start, log_start, has_records && self.has_own_retention(link)).await
    }

    async fn append(
        &self,
        link: &Link,
        from: Offset,
        batches: Vec<Batch>,
        to: Offset,
    ) -> Result<(), Error> {
        append_mirrored(
            &self.core,
            &link.cluster,
            self.partition.group(),
            self.tenure.1,
            from..to,
            batches,
        )
        .await
    }

    async fn trim(
        &self,
        link: &Link,
        source_start: Offset,
        end: Offset,
        keeps_records: bool,
    ) -> Result<(), Error> {
        let start = self.partition.watermarks().progress.log_start;
        let Some(to) = trim_offset(source_start, start, end, keeps_records) else { return Ok(()) };
        self.partition
            .trim(to)
            .await
            .map_err(|err| propose_error(&self.core, &link.cluster, self.partition.group(), &err))
    }

    async fn save(
        &self,
        link: &Link,
        edit: impl FnOnce(&mut SourceCheckpoint),
    ) -> Result<(), Error> {
        let mut checkpoint = self.partition.write_state().source.clone();
        checkpoint.end = self.seen.end.map_or(checkpoint.end, |(end, _)| end.max(checkpoint.end));
        checkpoint.caught_up = self.seen.caught_up;
        edit(&mut checkpoint);
        let saved = self
            .partition
            .change_write_state(&ModeCommand::Checkpoint(self.tenure.1, checkpoint))
            .await;
        saved.map_err(|err| propose_error(&self.core, &link.cluster, self.partition.group(), &err))
    }

    fn has_own_retention(&self, link: &Link) -> bool {
        !link.cluster.machine().follows_log_start(self.partition.group().topic)
    }

    fn has_records(&self) -> bool {
        let progress = self.partition.watermarks().progress;
        self.partition.write_state().gaps.records_in(progress.log_start..progress.high_watermark)
            > 0
    }

    /// The topic's `delete.retention.ms`, if it is compacted.
    fn tombstone_retention(&self, link: &Link) -> Option<Duration> {
        Some(
            link.cluster
                .machine()
                .topic_config(self.partition.group().topic)?
                .compaction?
                .delete_retention,
        )
    }
}
