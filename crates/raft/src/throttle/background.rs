//! Throttles background work in favor of small writes, whose acks would otherwise queue behind it
//! on the disk and the network.
//!
//! A *foreground* write is a small append, whose producer cares about latency. For a second after
//! one, the node slows down two kinds of *background* work: consumers that read old data from disk,
//! and other partitions that replicate large volumes. Without foreground writes, nothing is
//! throttled. Reads from the page cache never are.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use tidelog_log::disk::Source;
use tidelog_types::sync::MutexExt;
use tidelog_types::{Offset, RaftGroupId};
use tokio::time::Instant;

use super::Throttle;

/// A write below this size is a foreground write: its producer is limited by latency, not by
/// throughput.
const FOREGROUND_BYTES: usize = 32 * 1024;

/// How long bulk reads and writes stay throttled after a small, latency-sensitive write.
const EXPECTED_FOR: Duration = Duration::from_secs(1);

/// The longest round trip for which [`BackgroundLimits::write_bytes`] applies as it is.
const LOCAL_ROUND_TRIP: Duration = Duration::from_millis(4);

/// The maximum size of a throttled read. Smaller reads load the same entry several times, because
/// entries are read whole. Larger reads delay fsyncs.
const READ_BYTES_MAX: usize = 512 * 1024;

/// The longest pause between two throttled reads by one consumer. With a lower limit, fewer
/// concurrent consumers are enough to saturate the disk. With a higher limit, consumers that replay
/// the whole log can delay a slightly lagging consumer for longer.
const PAUSE_MAX: Duration = Duration::from_millis(250);

/// The maximum number of pauses between reads that a throttled consumer may skip in a row.
///
/// Skipping pauses lets a consumer catch up with the producers. It may skip one pause each time the
/// partition grows by half as many records as its last read returned. With a lower limit, the
/// consumer falls behind a partition that grows in bursts. With a higher limit, a consumer that was
/// idle can saturate the disk for a long time.
const FREED_READS_MAX: u64 = 32;

/// Limits on a node's background work while it also serves small, latency-sensitive writes.
#[derive(Clone, Copy, Debug)]
pub struct BackgroundLimits {
    /// The percentage of time that all consumers together may spend reading from disk. 100 disables
    /// the limit.
    pub read_percent: u32,
    /// A partition stops proposing entries while it has this many bytes in flight to its replicas.
    /// 0 disables the limit.
    pub write_bytes: usize,
}

impl Default for BackgroundLimits {
    fn default() -> Self {
        Self { read_percent: 10, write_bytes: 512 * 1024 }
    }
}

/// Tracks a node's small, latency-sensitive (foreground) writes. While there are any, it throttles
/// bulk writes and consumers' disk reads, so that they don't delay the small writes.
#[derive(Debug)]
pub(crate) struct BackgroundThrottle {
    limits: BackgroundLimits,
    /// The last two partitions that had a foreground write, newest first, with the time of the
    /// write.
    foreground: Mutex<[Option<(RaftGroupId, Instant)>; 2]>,
    /// A token bucket that limits consumers' disk reads to `read_percent` percent of the time, or
    /// `None` if they are not limited. It gains `read_percent` tokens per second, and each second
    /// of reading costs `100 - read_percent` tokens.
    read_time: Option<Throttle>,
}

impl BackgroundThrottle {
    pub(crate) fn new(limits: BackgroundLimits) -> Arc<Self> {
        let percent = limits.read_percent.max(1);
        let read_time = Throttle::new(percent.into()).filter(|_| percent < 100);
        Arc::new(Self { limits, foreground: Mutex::default(), read_time })
    }

    /// Records that a local replica, leader or follower, appends `bytes` of records.
    pub(crate) fn record_write(&self, group: RaftGroupId, bytes: usize) {
        if !(1..FOREGROUND_BYTES).contains(&bytes) {
            return;
        }
        let mut foreground = self.foreground.locked();
        if foreground[0].is_some_and(|(last, _)| last != group) {
            foreground[1] = foreground[0];
        }
        foreground[0] = Some((group, Instant::now()));
    }

    /// Whether a partition with `bytes_in_flight` must stop proposing. Always false if nothing is
    /// in flight, so the partition keeps making progress. Bytes on a long link burden no disk, so the
    /// limit grows with the `round_trip` to the partition's quorum.
    pub(crate) fn must_wait(
        &self,
        group: RaftGroupId,
        bytes_in_flight: usize,
        round_trip: impl FnOnce() -> Duration,
    ) -> bool {
        (1..=bytes_in_flight).contains(&self.limits.write_bytes)
            && self.expects_foreground(|other| other != group)
            && bytes_in_flight as f64
                >= self.limits.write_bytes as f64 * round_trip().div_duration_f64(LOCAL_ROUND_TRIP)
    }

    /// Whether consumers' disk reads are being throttled.
    pub(crate) fn throttles_reads(&self) -> bool {
        self.read_throttle().is_some()
    }

    /// The maximum size of a consumer's next read from a file. It is unlimited unless reads are being
    /// throttled, and the read may need the disk.
    pub(crate) fn read_bytes_max(&self, reader: ReadPause) -> usize {
        if self.throttles_reads() && !reader.hit_page_cache { READ_BYTES_MAX } else { usize::MAX }
    }

    /// Sets the pause that `reader` must observe before its next disk read, based on how long
    /// `read` took. Charging for a read afterwards has three benefits. The read's cost is known, a
    /// waiting reader holds no resources, and a reader that gives up while waiting has used none.
    pub(crate) fn charge(&self, reader: &mut ReadPause, read: FileRead) {
        let FileRead { began, took, source, from, next, readable } = read;
        reader.hit_page_cache = source == Source::Cache;
        // Don't throttle a reader that has caught up with the end of the partition.
        let is_charged = source == Source::Disk && next < readable;
        let Some(throttle) = self.read_throttle().filter(|_| is_charged) else {
            reader.pause = None;
            return;
        };
        let half = (next.0 - from.0).div_ceil(2);
        let earliest = readable.0.saturating_sub(FREED_READS_MAX * half);
        let since =
            reader.pause.map_or(readable.0, |last| last.grown_to.0.clamp(earliest, readable.0));
        // A reader may start before its pause ends if the partition has grown enough. Such a read
        // only keeps up with the producers, so don't count it against the disk time that all
        // consumers share.
        let running = reader.pause.map(|last| last.until).filter(|until| *until > began);
        let until = running.unwrap_or_else(|| {
            let tokens = took.as_secs_f64() * f64::from(100 - self.limits.read_percent.max(1));
            let now = Instant::now();
            throttle.charge(tokens, now, Some(now + PAUSE_MAX))
        });
        reader.pause = Some(Pause { until, grown_to: Offset(since + half) });
    }

    fn expects_foreground(&self, to: impl Fn(RaftGroupId) -> bool) -> bool {
        let foreground = *self.foreground.locked();
        foreground.into_iter().flatten().any(|(group, at)| to(group) && at.elapsed() < EXPECTED_FOR)
    }

    /// Returns the limit on the time that consumers spend reading from disk. It is `None` if no
    /// limit is configured, or there was no small, latency-sensitive write recently.
    fn read_throttle(&self) -> Option<&Throttle> {
        self.read_time.as_ref().filter(|_| self.expects_foreground(|_| true))
    }
}

/// A completed read from a file, which determines the pause before the next one.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FileRead {
    /// When the read was requested.
    pub(crate) began: Instant,
    /// How long an executor thread spent performing the read.
    pub(crate) took: Duration,
    pub(crate) source: Source,
    /// The first offset that the read returned. The read covered `from..next`.
    pub(crate) from: Offset,
    pub(crate) next: Offset,
    /// The readable end of the partition when the read began.
    pub(crate) readable: Offset,
}

/// The pause that one reader of a partition must observe before its next disk read. The default is
/// no pause.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReadPause {
    pause: Option<Pause>,
    /// Whether the reader's last read from a file did without the disk.
    hit_page_cache: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Pause {
    until: Instant,
    /// The pause ends early when the partition grows to this offset. That takes half as many new
    /// records as the last read returned, so a lagging reader can always read twice as fast as
    /// producers write.
    grown_to: Offset,
}

impl ReadPause {
    /// Returns when the pause ends, or `None` if it is over. `readable` is the partition's current
    /// end offset, since a pause ends early when the partition grows.
    pub(crate) fn until(self, readable: Offset) -> Option<Instant> {
        let Pause { until, grown_to } = self.pause?;
        (readable < grown_to && Instant::now() < until).then_some(until)
    }
}

#[cfg(test)]
mod tests {
    use tidelog_types::{PartitionId, TopicId};
    use tokio::time::advance;

    use super::*;

    const MS: Duration = Duration::from_millis(1);
    const END: Offset = Offset(1_000);

    fn group(partition: u32) -> RaftGroupId {
        RaftGroupId::new(TopicId(1), PartitionId(partition))
    }

    fn with_foreground_writes() -> Arc<BackgroundThrottle> {
        let background = BackgroundThrottle::new(BackgroundLimits::default());
        background.record_write(group(9), 100);
        background
    }

    /// A read of 100 records, far from the end of the log.
    fn read(took_ms: u32) -> FileRead {
        let (began, took) = (Instant::now(), took_ms * MS);
        let source = Source::Disk;
        FileRead { began, took, source, from: Offset(0), next: Offset(100), readable: END }
    }

    /// How long a new reader waits after `read`.
    fn pause_ms(background: &BackgroundThrottle, read: FileRead) -> Option<u128> {
        let mut reader = ReadPause::default();
        background.charge(&mut reader, read);
        reader.until(END).map(|until| until.duration_since(Instant::now()).as_millis())
    }

    /// Counts the reads that a reader makes without pausing after the partition has grown to
    /// `readable`.
    fn reads_at_once(
        background: &BackgroundThrottle,
        reader: &mut ReadPause,
        readable: u64,
    ) -> u64 {
        let mut reads = 0;
        while reader.until(Offset(readable)).is_none() {
            background.charge(reader, FileRead { readable: Offset(readable), ..read(2) });
            reads += 1;
        }
        reads
    }

    #[tokio::test(start_paused = true)]
    async fn reads_are_throttled_only_after_a_foreground_write() {
        let background = BackgroundThrottle::new(BackgroundLimits::default());
        let next = |took_ms| {
            (pause_ms(&background, read(took_ms)), background.read_bytes_max(ReadPause::default()))
        };
        background.record_write(group(9), 0);
        background.record_write(group(9), FOREGROUND_BYTES);
        assert_eq!(next(2), (None, usize::MAX));
        background.record_write(group(9), 100);
        assert_eq!(next(2), (Some(18), READ_BYTES_MAX));
        assert_eq!(next(3), (Some(45), READ_BYTES_MAX), "all readers share the time");
        advance(EXPECTED_FOR).await;
        assert_eq!(next(2), (None, usize::MAX));
    }

    #[tokio::test(start_paused = true)]
    async fn a_read_from_the_page_cache_is_free_and_lifts_the_size_limit() {
        let (background, mut reader) = (with_foreground_writes(), ReadPause::default());
        let mut after = |source| {
            background.charge(&mut reader, FileRead { source, ..read(2) });
            (reader.until(END).is_some(), background.read_bytes_max(reader))
        };
        assert_eq!(after(Source::Cache), (false, usize::MAX));
        assert_eq!(after(Source::Disk), (true, READ_BYTES_MAX));
        assert_eq!(pause_ms(&background, read(1)), Some(27), "only the disk read was charged");
    }

    #[tokio::test(start_paused = true)]
    async fn pauses_are_capped_and_a_caught_up_reader_has_none() {
        let background = with_foreground_writes();
        let reads = [read(5_000), read(1), FileRead { next: END, ..read(1) }];
        assert_eq!(reads.map(|read| pause_ms(&background, read)), [Some(250), Some(250), None]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_reader_may_always_read_twice_as_fast_as_producers_write() {
        let (background, mut reader) = (with_foreground_writes(), ReadPause::default());
        let ends = [1_000, 1_049, 1_050, 1_450, 1_475, 1_500];
        assert_eq!(
            ends.map(|end| reads_at_once(&background, &mut reader, end)),
            [1, 0, 1, 8, 0, 1]
        );
        assert_eq!(pause_ms(&background, read(1)), Some(27));
    }

    #[tokio::test(start_paused = true)]
    async fn a_reader_has_bounded_credit_and_no_debt() {
        let (background, mut reader) = (with_foreground_writes(), ReadPause::default());
        for _ in 0..10 {
            assert_eq!(reads_at_once(&background, &mut reader, 1_000), 1);
            advance(18 * MS).await;
        }
        assert_eq!(reads_at_once(&background, &mut reader, 1_050), 1);
        assert_eq!(reads_at_once(&background, &mut reader, 1_100), 1);
        assert_eq!(reads_at_once(&background, &mut reader, 9_000_000), 1 + FREED_READS_MAX);
    }

    #[tokio::test(start_paused = true)]
    async fn only_foreground_writes_of_other_partitions_throttle_a_partition() {
        let limits = BackgroundLimits::default();
        let (background, hot, much) =
            (BackgroundThrottle::new(limits), group(0), limits.write_bytes);
        background.record_write(hot, 100);
        assert!(!background.must_wait(hot, much, || MS));
        background.record_write(group(1), 100);
        background.record_write(hot, 100);
        background.record_write(hot, 100);
        assert!(
            background.must_wait(hot, much, || MS) && !background.must_wait(hot, much - 1, || MS)
        );
        advance(EXPECTED_FOR).await;
        assert!(!background.must_wait(hot, much, || MS));
    }

    #[tokio::test(start_paused = true)]
    async fn a_distant_quorum_allows_the_same_rate() {
        let background = with_foreground_writes();
        let must_wait = |limits| {
            background.must_wait(group(0), limits * background.limits.write_bytes, || {
                10 * LOCAL_ROUND_TRIP
            })
        };
        assert_eq!([1, 9, 11].map(must_wait), [false, false, true]);
    }

    #[tokio::test(start_paused = true)]
    async fn throttling_can_be_disabled() {
        let background =
            BackgroundThrottle::new(BackgroundLimits { read_percent: 100, write_bytes: 0 });
        background.record_write(group(9), 100);
        assert_eq!(
            (pause_ms(&background, read(2)), background.read_bytes_max(ReadPause::default())),
            (None, usize::MAX)
        );
        assert!(
            !background.must_wait(group(0), 0, || MS)
                && !background.must_wait(group(0), usize::MAX, || MS)
        );
    }
}
