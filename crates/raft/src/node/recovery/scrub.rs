//! The scrubber slowly rereads every log, to find silent corruption while other replicas can still
//! repair it.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tidelog_log::{Damage, DamagedFile, Log, Scrub, Scrubbed};
use tidelog_types::sync::MutexExt;
use tidelog_types::{CollectTree, LogIndex, NodeId, RaftGroupId, with_sources};
use tokio::sync::{Mutex, mpsc};
use tokio::time::{Instant, sleep, sleep_until};
use tracing::{error, info, warn};

use crate::node::{Kind, Node, Shared};
use crate::store::suspect::Suspect;
use crate::throttle::Throttle;

/// The number of log bytes that the scrubber reads and verifies at a time.
const STEP_BYTES: usize = 256 * 1024;

/// The minimum scrub rate in bytes per second, unless the configured maximum is lower. Small logs
/// then finish quickly and don't delay larger ones.
const RATE_MIN: u64 = 1024 * 1024;

/// The interval between checks for logs that are due for scrubbing.
const IDLE: Duration = Duration::from_secs(10);

/// The backoff before a failed repair is retried. It doubles up to the maximum. A higher maximum
/// delays a follower that needs the corrupt entries.
const BACKOFF_MIN: Duration = Duration::from_secs(1);
const BACKOFF_MAX: Duration = Duration::from_secs(10);

/// The maximum number of corruption reports from readers that may wait to be checked. Further
/// reports are dropped, and the scrubber's next periodic pass finds the corruption.
const SUSPECTS_MAX: usize = 64;

/// The maximum number of replicas that wait to be quarantined.
const QUARANTINES_MAX: usize = 1024;

/// The settings of the scrubber.
#[derive(Clone, Copy, Debug)]
pub struct ScrubConfig {
    /// The period within which every byte is read once.
    pub every: Duration,
    /// The maximum bytes per second to read. 0 disables periodic scrubbing.
    pub rate_max: u64,
}

impl Default for ScrubConfig {
    fn default() -> Self {
        Self { every: Duration::from_secs(7 * 24 * 60 * 60), rate_max: 10 * 1024 * 1024 }
    }
}

/// The result of scrubbing one log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ScrubReport {
    /// The number of bytes read.
    pub bytes: u64,
    /// A one-line description of each corruption that was repaired immediately.
    pub mended: Vec<String>,
    /// A one-line description of each corruption that takes the replica offline until it is
    /// repaired.
    pub stepped_out: Vec<String>,
    /// A one-line description of each corruption that could not be repaired yet. The node keeps
    /// retrying these repairs.
    pub left: Vec<String>,
}

/// A request to quarantine and repair a corrupt replica. The metadata replica is never quarantined,
/// because the node cannot run without it. It is repaired online instead, once its Raft group
/// appends another entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuarantineRequest {
    /// The Raft group of the corrupt replica.
    pub group: RaftGroupId,
    /// A one-line description of the corruption.
    pub reason: String,
}

/// The scrubber's state, shared with the task that drives it.
#[derive(Debug)]
pub(crate) struct Scrubber {
    /// The channel on which readers report corruption.
    pub(in crate::node) suspects: mpsc::Sender<Suspect>,
    quarantines: mpsc::Sender<QuarantineRequest>,
    /// The receiving end of `quarantines`, until the first caller takes it.
    quarantine_queue: std::sync::Mutex<Option<mpsc::Receiver<QuarantineRequest>>>,
    /// Serializes repairs, because two tasks may find the same corruption.
    pub(super) repair_lock: Mutex<()>,
    /// The corrupt segments that are not repaired yet.
    left: std::sync::Mutex<BTreeMap<(RaftGroupId, LogIndex), Retry>>,
    pub(in crate::node) counters: Counters,
}

/// When to retry the failed repair of a corrupt segment, and the current backoff.
#[derive(Clone, Copy, Debug)]
struct Retry {
    at: Instant,
    pause: Duration,
}

/// The bytes scrubbed, and the corruptions found and repaired, since the node started.
#[derive(Debug, Default)]
pub(crate) struct Counters {
    pub(in crate::node) bytes: AtomicU64,
    pub(in crate::node) found: AtomicU64,
    pub(in crate::node) repaired: AtomicU64,
}

impl Counters {
    pub(in crate::node) fn found(&self) {
        self.found.fetch_add(1, Ordering::Relaxed);
    }

    pub(in crate::node) fn repaired(&self) {
        self.repaired.fetch_add(1, Ordering::Relaxed);
    }
}

impl Scrubber {
    /// Returns the scrubber, and the queue in which its task receives the segments that readers
    /// report as corrupt.
    pub(in crate::node) fn new() -> (Self, mpsc::Receiver<Suspect>) {
        let (suspects, suspected) = mpsc::channel(SUSPECTS_MAX);
        let (quarantines, requests) = mpsc::channel(QUARANTINES_MAX);
        let (repair_lock, left, counters) = Default::default();
        let quarantine_queue = std::sync::Mutex::new(Some(requests));
        (Self { suspects, quarantines, quarantine_queue, repair_lock, left, counters }, suspected)
    }

    /// The corrupt segments whose repair has failed so far.
    pub(in crate::node) fn unrepaired(&self) -> Vec<(RaftGroupId, LogIndex)> {
        self.left.locked().keys().copied().collect()
    }
}

/// Runs the scrubber until the node stops. A segment that a reader reports as corrupt is checked
/// immediately, concurrently with the throttled periodic passes over all logs.
pub(in crate::node) async fn scrub(shared: Arc<Shared>, suspects: mpsc::Receiver<Suspect>) {
    let ScrubConfig { every, rate_max } = shared.config.scrubbing;
    tokio::select! {
        () = check_suspects(&shared, suspects) => {}
        () = run_passes(&shared, every, rate_max), if rate_max > 0 => {}
    }
}

async fn check_suspects(shared: &Shared, mut suspects: mpsc::Receiver<Suspect>) {
    let mut again = Instant::now();
    loop {
        tokio::select! {
            suspect = suspects.recv() => {
                let Some(Suspect { group, segment }) = suspect else { return };
                // Ignore the report if the segment is already known to be corrupt and a retry of
                // its repair is scheduled.
                if !shared.scrubber.left.locked().contains_key(&(group, segment)) {
                    shared.check_suspect(group, segment).await;
                }
            }
            () = sleep_until(again) => {
                let now = Instant::now();
                again = shared.ticker.after(now, BACKOFF_MIN);
                let due: Vec<_> = {
                    let left = shared.scrubber.left.locked();
                    left.iter().filter(|(_, left)| left.at <= now).map(|(segment, _)| *segment).collect()
                };
                for (group, segment) in due {
                    shared.check_suspect(group, segment).await;
                }
            }
        }
    }
}

/// Scrubs each log soon after it is opened, and then once per `every`.
async fn run_passes(shared: &Shared, every: Duration, rate_max: u64) {
    let mut read: HashMap<RaftGroupId, Instant> = HashMap::new();
    loop {
        sleep(IDLE.min(every)).await;
        let logs: BTreeMap<RaftGroupId, u64> = shared
            .groups()
            .iter()
            .map(|(group, hosted)| (*group, hosted.log().bytes()))
            .collect_tree();
        // Read twice as fast as needed to scrub all logs once per period. The margin covers the
        // data that is appended in the meantime.
        let needed = logs.values().sum::<u64>().saturating_mul(2) / every.as_secs().max(1);
        let rate = needed.max(RATE_MIN).min(rate_max);
        read.retain(|group, _| logs.contains_key(group));
        let is_due =
            |group: &RaftGroupId| read.get(group).is_none_or(|began| began.elapsed() >= every);
        let mut due: Vec<RaftGroupId> = logs.into_keys().filter(is_due).collect();
        if due.is_empty() {
            continue;
        }
        // Start at a random log, so that a broker that restarts often still covers all of them.
        let first = (shared.env.entropy)() % due.len() as u64;
        due.rotate_left(first as usize);
        shared.scrub_votes(&mut ScrubReport::default()).await;
        shared.scrub_journal(&mut ScrubReport::default()).await;
        for group in due {
            read.insert(group, Instant::now());
            if let Some(log) = shared.log_of(group) {
                shared.scrub_log(&log, rate, &mut ScrubReport::default()).await;
            }
        }
    }
}

impl Node {
    /// Takes the queue of corrupt replicas that the caller must quarantine. Only the first call
    /// returns it.
    #[must_use]
    pub fn quarantine_requests(&self) -> Option<mpsc::Receiver<QuarantineRequest>> {
        self.shared.scrubber.quarantine_queue.locked().take()
    }

    /// Checks `votes.log`, the journal and a whole log for corruption now, reading `rate` bytes per
    /// second, and repairs what it finds. Returns `None` if the replica is not open.
    pub async fn scrub(&self, group: RaftGroupId, rate: u64) -> Option<ScrubReport> {
        let log = self.shared.log_of(group)?;
        let mut report = ScrubReport::default();
        self.shared.scrub_votes(&mut report).await;
        self.shared.scrub_journal(&mut report).await;
        self.shared.scrub_log(&log, rate, &mut report).await;
        Some(report)
    }
}

impl Shared {
    /// Verifies `votes.log`, and rewrites it from memory if it is corrupt.
    async fn scrub_votes(&self, report: &mut ScrubReport) {
        let votes = Arc::clone(&self.votes);
        let scrubbed = self.blocking(move || votes.scrub()).await;
        match scrubbed.and_then(|scrubbed| scrubbed) {
            Ok(None) => {}
            Ok(Some(damage)) => {
                error!(damage, "the file of Raft votes was corrupt: rewrote it from memory");
                self.scrubber.counters.found();
                self.scrubber.counters.repaired();
                report.mended.push(damage);
            }
            Err(err) => {
                error!(%err, "cannot verify or rewrite the file of Raft votes");
                report.left.push(format!("cannot verify or rewrite the file of Raft votes: {err}"));
            }
        }
    }

    /// Verifies the journal, and empties it if it is corrupt.
    async fn scrub_journal(&self, report: &mut ScrubReport) {
        let journal = Arc::clone(self.votes.journal());
        if journal.is_empty() {
            return;
        }
        match self.blocking(move || journal.scrub()).await.and_then(|scrubbed| scrubbed) {
            Ok(None) => {}
            Ok(Some(damage)) => {
                error!(damage, "the journal was corrupt: synced its partitions and deleted it");
                self.scrubber.counters.found();
                self.scrubber.counters.repaired();
                report.mended.push(damage);
            }
            Err(err) => {
                error!(%err, "cannot verify or empty the journal");
                report.left.push(format!("cannot verify or empty the journal: {err}"));
            }
        }
    }

    /// Scrubs a whole log and repairs any corruption.
    async fn scrub_log(&self, log: &Arc<Log>, rate: u64, report: &mut ScrubReport) {
        if let Some(replica) = self.replica(log.group()) {
            self.check_prefix(&replica, report).await;
        }
        let throttle = Throttle::new(rate);
        let mut pass = Scrub::new(Arc::clone(log));
        while let Some((next, scrubbed)) = self.step(log, pass).await {
            pass = next;
            match scrubbed {
                Scrubbed::Clean(bytes) => {
                    report.bytes += bytes;
                    if let Some(throttle) = &throttle {
                        throttle.pay(bytes).await;
                    }
                }
                Scrubbed::Damaged(damage) => {
                    if self.check_segment(log, damage.segment, report).await {
                        return;
                    }
                }
                Scrubbed::Blanked(what) => self.count_repaired_padding(what, report),
                Scrubbed::Over => return,
            }
        }
    }

    async fn check_suspect(&self, group: RaftGroupId, segment: LogIndex) {
        match self.log_of(group) {
            Some(log) => drop(self.check_segment(&log, segment, &mut ScrubReport::default()).await),
            None => drop(self.scrubber.left.locked().remove(&(group, segment))),
        }
    }

    /// Checks a segment that was reported as corrupt, and repairs all corruption in it. Returns
    /// `true` if the replica must be quarantined.
    async fn check_segment(
        &self,
        log: &Arc<Log>,
        segment: LogIndex,
        report: &mut ScrubReport,
    ) -> bool {
        let _guard = self.scrubber.repair_lock.lock().await;
        // Check the segment again: it may have been repaired while we waited for the lock.
        let mut pass = Scrub::of_segment(Arc::clone(log), segment);
        let mut is_intact = true;
        while let Some((next, scrubbed)) = self.step(log, pass).await {
            pass = next;
            match scrubbed {
                Scrubbed::Clean(_) => {}
                Scrubbed::Damaged(damage) => {
                    is_intact = false;
                    if self.repair_damage(log, damage, report).await {
                        return true;
                    }
                }
                Scrubbed::Blanked(what) => self.count_repaired_padding(what, report),
                Scrubbed::Over => {
                    if is_intact
                        && self.scrubber.left.locked().remove(&(log.group(), segment)).is_some()
                    {
                        // The segment was waiting for a repair, but its corrupt data has since been
                        // deleted or is no longer needed. Count it as repaired.
                        self.scrubber.counters.repaired();
                    }
                    break;
                }
            }
        }
        false
    }

    /// Checks the next `STEP_BYTES` of the log for corruption. `pass` holds the position of the
    /// scan, and is handed back with the findings so that the caller can continue. Returns `None`
    /// if the read fails.
    async fn step(&self, log: &Arc<Log>, mut pass: Scrub) -> Option<(Scrub, Scrubbed)> {
        let (group, had_stopped) = (log.group(), log.poisoned().is_some());
        let step = move || pass.step(STEP_BYTES).map(|scrubbed| (pass, scrubbed));
        let stepped = match self.blocking(step).await {
            Ok(stepped) => stepped.map_err(|err| with_sources(&err)),
            Err(err) => Err(err.to_string()),
        };
        let (pass, scrubbed) = match stepped {
            Ok(stepped) => stepped,
            // The topic was deleted or the replica has moved, or the replica reports its own failure.
            Err(_) if had_stopped || !self.is_open(log) => return None,
            Err(err) => {
                warn!(%group, err, "cannot finish checking the log for corruption");
                return None;
            }
        };
        if let Scrubbed::Clean(bytes) = scrubbed {
            self.scrubber.counters.bytes.fetch_add(bytes, Ordering::Relaxed);
        }
        Some((pass, scrubbed))
    }

    fn is_open(&self, log: &Arc<Log>) -> bool {
        self.log_of(log.group()).is_some_and(|open| Arc::ptr_eq(&open, log))
    }

    fn count_repaired_padding(&self, what: String, report: &mut ScrubReport) {
        warn!(what, "repaired corrupt padding between entries");
        self.scrubber.counters.found();
        self.scrubber.counters.repaired();
        report.mended.push(what);
    }

    /// Repairs one corruption. Returns `true` if the replica must be quarantined or was closed.
    async fn repair_damage(
        &self,
        log: &Arc<Log>,
        damage: Damage,
        report: &mut ScrubReport,
    ) -> bool {
        let group = log.group();
        // Don't repair a log that was closed while we were checking it. If it has been reopened
        // since, the corruption may already be repaired.
        if !self.is_open(log) {
            return true;
        }
        let Damage { segment, place, is_last, reason } = damage;
        let before = self.scrubber.left.locked().get(&(group, segment)).copied();
        if before.is_none() {
            error!(%group, %segment, reason, "found corruption on disk");
            self.scrubber.counters.found();
        }
        let mended = match place {
            DamagedFile::Start | DamagedFile::FirstStart
                if self.restore_checkpoint(log, segment).await =>
            {
                Ok(format!("{reason}; restored it from its backup"))
            }
            DamagedFile::Start => {
                let log = Arc::clone(log);
                let forget = move || log.remove_checkpoint(segment);
                let forgotten = self.blocking(forget).await;
                forgotten.map_err(|err| err.to_string()).and_then(|forgotten| {
                    forgotten.map(|()| reason.clone()).map_err(|err| err.to_string())
                })
            }
            DamagedFile::Entries if !is_last => {
                let voters = self.voters_of(group);
                match self.repair_segment(log, segment, &voters).await {
                    Ok(aside) => {
                        Ok(format!("{reason}; the damaged file is kept as {}", aside.display()))
                    }
                    Err(err) => Err(format!("{reason}; {}", with_sources(&err))),
                }
            }
            DamagedFile::Entries | DamagedFile::FirstStart if self.is_alone(group) => {
                let log = Arc::clone(log);
                // If the executor has stopped, so has the log.
                let _ = self.blocking(move || log.fail_without_active_segment()).await;
                Err(format!("{reason}; there is no other replica to repair it from"))
            }
            // The metadata replica cannot go offline for a repair. Roll its active segment instead,
            // which resolves both kinds of corruption. Corrupt entries can be repaired online once
            // their segment is closed. A corrupt snapshot file is deleted once the new segment has
            // a snapshot of its own.
            DamagedFile::Entries | DamagedFile::FirstStart if group == RaftGroupId::METADATA => {
                if is_last {
                    log.close_last();
                    self.request_quarantine(group, reason.clone()).await;
                }
                Err(format!("{reason}; it will be repaired after the next metadata change"))
            }
            DamagedFile::Entries | DamagedFile::FirstStart => {
                self.scrubber.left.locked().remove(&(group, segment));
                report.stepped_out.push(reason.clone());
                self.request_quarantine(group, reason).await;
                return true;
            }
        };
        match mended {
            Ok(how) => {
                info!(%group, %segment, how, "corruption repaired");
                self.scrubber.left.locked().remove(&(group, segment));
                self.scrubber.counters.repaired();
                report.mended.push(how);
            }
            Err(why) => {
                warn!(%group, %segment, why, "cannot repair the corruption yet");
                report.left.push(why);
                if let Some(Kind::Partition(partition)) =
                    self.groups().get(&group).map(|hosted| &hosted.kind)
                {
                    partition.note_damage(segment);
                }
                let pause = before.map_or(BACKOFF_MIN, |left| (left.pause * 2).min(BACKOFF_MAX));
                let left = Retry { at: Instant::now() + pause, pause };
                self.scrubber.left.locked().insert((group, segment), left);
            }
        }
        false
    }

    pub(super) async fn restore_checkpoint(&self, log: &Arc<Log>, segment: LogIndex) -> bool {
        let log = Arc::clone(log);
        // After an error, the repair continues as if there were no backup.
        matches!(self.blocking(move || log.restore_checkpoint(segment)).await, Ok(Ok(true)))
    }

    pub(super) async fn request_quarantine(&self, group: RaftGroupId, reason: String) {
        if self.scrubber.quarantines.send(QuarantineRequest { group, reason }).await.is_err() {
            warn!(%group, "corrupt replica is not being repaired");
        }
    }

    /// Whether this is the only replica. If so, it stays online and serves what it can still read.
    fn is_alone(&self, group: RaftGroupId) -> bool {
        self.voters_of(group).iter().all(|voter| *voter == self.config.node)
    }

    fn voters_of(&self, group: RaftGroupId) -> BTreeSet<NodeId> {
        self.groups().get(&group).map(|hosted| hosted.replica.voters()).unwrap_or_default()
    }
}
