//! Reads every byte of every log again, slowly, so that rot is found while other replicas can still
//! mend it.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tidelog_log as log;
use tidelog_log::{Damage, DamagedFile, Log, Scrub, Scrubbed};
use tidelog_types::{GroupId, LogIndex, NodeId};
use tokio::sync::{Mutex, mpsc};
use tokio::time::{Instant, sleep, sleep_until};
use tracing::{error, info, warn};

use super::Shared;
use crate::executor;
use crate::sources::with_sources;

/// Bytes that are read at a time.
const STEP_BYTES: usize = 256 * 1024;

/// Bytes a second below which no pass is slowed down, unless it is told to be: a small log is read in a moment, and does
/// not keep the large ones waiting that were opened after it.
const RATE_MIN: u64 = 1024 * 1024;

/// Pause before a look whether there is something to read, when there is nothing.
const IDLE: Duration = Duration::from_secs(10);

/// Pause before another try to mend what nobody could help with; it doubles up to the longest one. Longer: a follower that
/// needs what is damaged waits longer once there is help.
const AGAIN_MIN: Duration = Duration::from_secs(1);
const AGAIN_MAX: Duration = Duration::from_secs(10);

/// Suspects that wait to be read; who finds the queue full is passed over, the next pass comes by.
const SUSPECTS_MAX: usize = 64;

/// Replicas that wait to be taken out of their groups.
const OUTS_MAX: usize = 1024;

/// How a node's disk is read again.
#[derive(Clone, Copy, Debug)]
pub struct Scrubbing {
    /// Within this time every byte is read once.
    pub every: Duration,
    /// Bytes a second that are read at most; zero turns it off.
    pub rate_max: u64,
}

impl Default for Scrubbing {
    fn default() -> Self {
        Self { every: Duration::from_secs(7 * 24 * 60 * 60), rate_max: 10 * 1024 * 1024 }
    }
}

/// What one pass over a log found.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ScrubReport {
    /// Bytes that were read.
    pub bytes: u64,
    /// Damage that was mended at once, in a line each.
    pub mended: Vec<String>,
    /// Damage for which the replica leaves its group until it is whole again, in a line each.
    pub stepped_out: Vec<String>,
    /// Damage that could not be mended yet: no other replica helps. It is tried again.
    pub left: Vec<String>,
}

/// A replica that must leave its group, be closed and be filled up again; but for that of the metadata, by which its node
/// lives. It is mended where it is as soon as its group has another entry.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct SteppedOut {
    /// The group.
    pub group: GroupId,
    /// What is wrong, in one line.
    pub reason: String,
}

/// A segment that a reader has found damaged.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Suspect {
    pub(crate) group: GroupId,
    pub(crate) segment: LogIndex,
}

impl Suspect {
    /// Has the segment read again at once in which a reader met damage.
    pub(crate) fn tell(suspects: &mpsc::Sender<Self>, group: GroupId, err: &log::Error) {
        let (log::Error::Corrupt { path, .. } | log::Error::Io { path, .. }) = err else { return };
        if !err.is_damage() {
            return;
        }
        let first = path.file_stem().and_then(|stem| stem.to_str()?.parse().ok());
        if let Some(segment) = first.map(LogIndex) {
            // A full queue, or a node that stops: the next pass comes by.
            let _ = suspects.try_send(Self { group, segment });
        }
    }
}

/// The node's scrubber, beside the task that drives it.
#[derive(Debug)]
pub(crate) struct Scrubber {
    suspects: mpsc::Sender<Suspect>,
    outs: mpsc::Sender<SteppedOut>,
    /// Told to the first who asks.
    outs_told: std::sync::Mutex<Option<mpsc::Receiver<SteppedOut>>>,
    /// One mends at a time: two may have found the same damage.
    turn: Mutex<()>,
    /// Segments with damage that is not mended yet.
    left: std::sync::Mutex<BTreeMap<(GroupId, LogIndex), Left>>,
    pub(super) counters: Counters,
}

/// When mending is tried again, and the pause before that.
#[derive(Clone, Copy, Debug)]
struct Left {
    at: Instant,
    pause: Duration,
}

/// What was read again, found damaged and mended since the node started.
#[derive(Debug, Default)]
pub(crate) struct Counters {
    pub(super) bytes: AtomicU64,
    pub(super) found: AtomicU64,
    pub(super) repaired: AtomicU64,
}

impl Counters {
    pub(super) fn found(&self) {
        self.found.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn repaired(&self) {
        self.repaired.fetch_add(1, Ordering::Relaxed);
    }
}

impl Scrubber {
    /// The scrubber, and what its task must follow.
    pub(super) fn new() -> (Self, mpsc::Receiver<Suspect>) {
        let (suspects, suspected) = mpsc::channel(SUSPECTS_MAX);
        let (outs, told) = mpsc::channel(OUTS_MAX);
        let (turn, counters) = (Mutex::default(), Counters::default());
        let outs_told = std::sync::Mutex::new(Some(told));
        (
            Self { suspects, outs, outs_told, turn, left: std::sync::Mutex::default(), counters },
            suspected,
        )
    }

    /// The replicas that must step out; for the first caller only.
    pub(super) fn outs(&self) -> Option<mpsc::Receiver<SteppedOut>> {
        self.outs_told.lock().unwrap_or_else(std::sync::PoisonError::into_inner).take()
    }

    fn left(&self) -> std::sync::MutexGuard<'_, BTreeMap<(GroupId, LogIndex), Left>> {
        self.left.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
    }

    /// Where readers tell what they have met.
    pub(crate) fn suspects(&self) -> mpsc::Sender<Suspect> {
        self.suspects.clone()
    }
}

/// Reads on for as long as the node runs: suspects at once, everything else at its pace, neither waiting for the other.
pub(super) async fn scrub(shared: Arc<Shared>, suspects: mpsc::Receiver<Suspect>) {
    let Scrubbing { every, rate_max } = shared.config.scrubbing;
    tokio::select! {
        () = follow(&shared, suspects) => {}
        () = passes(&shared, every, rate_max), if rate_max > 0 => {}
    }
}

async fn follow(shared: &Shared, mut suspects: mpsc::Receiver<Suspect>) {
    let mut again = Instant::now();
    loop {
        tokio::select! {
            suspect = suspects.recv() => {
                let Some(Suspect { group, segment }) = suspect else { return };
                // Whoever meets what is known to be damaged does not have it read again.
                if !shared.scrubber.left().contains_key(&(group, segment)) {
                    shared.look_at(group, segment).await;
                }
            }
            () = sleep_until(again) => {
                let now = Instant::now();
                again = shared.cadence.after(now, AGAIN_MIN);
                let due: Vec<_> = {
                    let left = shared.scrubber.left();
                    left.iter().filter(|(_, left)| left.at <= now).map(|(segment, _)| *segment).collect()
                };
                for (group, segment) in due {
                    shared.look_at(group, segment).await;
                }
            }
        }
    }
}

/// Reads each log when it is its turn: `every` after it was read last, and soon after it was opened.
async fn passes(shared: &Shared, every: Duration, rate_max: u64) {
    let mut read: HashMap<GroupId, Instant> = HashMap::new();
    loop {
        sleep(IDLE.min(every)).await;
        let logs: BTreeMap<GroupId, u64> = {
            let groups = shared.groups();
            groups.iter().map(|(group, hosted)| (*group, hosted.port.log().bytes())).collect()
        };
        // Twice as fast as need be: what is appended meanwhile is to be read, too.
        let needed = logs.values().sum::<u64>().saturating_mul(2) / every.as_secs().max(1);
        let rate = needed.max(RATE_MIN).min(rate_max);
        read.retain(|group, _| logs.contains_key(group));
        let is_due = |group: &GroupId| read.get(group).is_none_or(|began| began.elapsed() >= every);
        let mut due: Vec<GroupId> = logs.into_keys().filter(is_due).collect();
        if due.is_empty() {
            continue;
        }
        // From another one on in each life: a broker that is often restarted comes to all of them, too.
        let first = (shared.env.entropy)() % due.len() as u64;
        due.rotate_left(first as usize);
        shared.scrub_votes(&mut ScrubReport::default()).await;
        for group in due {
            read.insert(group, Instant::now());
            if let Some(log) = shared.log_of(group) {
                shared.scrub_log(&log, rate, &mut ScrubReport::default()).await;
            }
        }
    }
}

impl Shared {
    fn log_of(&self, group: GroupId) -> Option<Arc<Log>> {
        self.groups().get(&group).map(|hosted| hosted.port.log())
    }

    /// Reads the whole log of a group, `rate` bytes a second, and the node's votes, without which it
    /// is worth nothing; `None` when the group is not open here.
    pub(super) async fn scrub_group(&self, group: GroupId, rate: u64) -> Option<ScrubReport> {
        let log = self.log_of(group)?;
        let mut report = ScrubReport::default();
        self.scrub_votes(&mut report).await;
        self.scrub_log(&log, rate, &mut report).await;
        Some(report)
    }

    /// Reads the votes, which are mended with what the node remembers.
    async fn scrub_votes(&self, report: &mut ScrubReport) {
        let votes = Arc::clone(&self.votes);
        let scrubbed = executor::run(&*self.env.executor, move || votes.scrub()).await;
        match scrubbed.and_then(|scrubbed| scrubbed) {
            Ok(None) => {}
            Ok(Some(damage)) => {
                error!(damage, "votes were damaged on disk and are written anew");
                self.scrubber.counters.found();
                self.scrubber.counters.repaired();
                report.mended.push(damage);
            }
            Err(err) => {
                error!(%err, "votes cannot be read again, or not be written anew");
                report
                    .left
                    .push(format!("votes cannot be read again, or not be written anew: {err}"));
            }
        }
    }

    /// Reads a whole log, and has mended what is damaged.
    async fn scrub_log(&self, log: &Arc<Log>, rate: u64, report: &mut ScrubReport) {
        let mut pass = Scrub::new(Arc::clone(log));
        while let Some((next, scrubbed)) = self.step(log.group(), pass).await {
            pass = next;
            match scrubbed {
                Scrubbed::Clean(bytes) => {
                    report.bytes += bytes;
                    sleep(Duration::from_secs_f64(bytes as f64 / rate as f64)).await;
                }
                Scrubbed::Damaged(damage) => {
                    if self.mend_segment(log, damage.segment, report).await {
                        return;
                    }
                }
                Scrubbed::Blanked(what) => self.blanked(what, report),
                Scrubbed::Over => return,
            }
        }
    }

    async fn look_at(&self, group: GroupId, segment: LogIndex) {
        match self.log_of(group) {
            Some(log) => drop(self.mend_segment(&log, segment, &mut ScrubReport::default()).await),
            None => drop(self.scrubber.left().remove(&(group, segment))),
        }
    }

    /// Has all damage mended of a segment in which somebody has met some; `true` when the replica steps out.
    async fn mend_segment(
        &self,
        log: &Arc<Log>,
        segment: LogIndex,
        report: &mut ScrubReport,
    ) -> bool {
        let _turn = self.scrubber.turn.lock().await;
        // It is looked at again: while this waited for its turn it may have been mended.
        let mut pass = Scrub::of_segment(Arc::clone(log), segment);
        let mut is_whole = true;
        while let Some((next, scrubbed)) = self.step(log.group(), pass).await {
            pass = next;
            match scrubbed {
                Scrubbed::Clean(_) => {}
                Scrubbed::Damaged(damage) => {
                    is_whole = false;
                    if self.damaged(log, damage, report).await {
                        return true;
                    }
                }
                Scrubbed::Blanked(what) => self.blanked(what, report),
                Scrubbed::Over => {
                    if is_whole && self.scrubber.left().remove(&(log.group(), segment)).is_some() {
                        // Nothing needs any more what was damaged.
                        self.scrubber.counters.repaired();
                    }
                    break;
                }
            }
        }
        false
    }

    /// Reads on; `None` when that is not possible.
    async fn step(&self, group: GroupId, mut pass: Scrub) -> Option<(Scrub, Scrubbed)> {
        let step = move || pass.step(STEP_BYTES).map(|scrubbed| (pass, scrubbed));
        let stepped = match executor::run(&*self.env.executor, step).await {
            Ok(stepped) => stepped.map_err(|err| with_sources(&err)),
            Err(err) => Err(err.to_string()),
        };
        match stepped {
            Ok((pass, scrubbed)) => {
                if let Scrubbed::Clean(bytes) = scrubbed {
                    self.scrubber.counters.bytes.fetch_add(bytes, Ordering::Relaxed);
                }
                Some((pass, scrubbed))
            }
            Err(err) => {
                warn!(%group, err, "a log is not read on");
                None
            }
        }
    }

    fn blanked(&self, what: String, report: &mut ScrubReport) {
        warn!(what, "damage was found on disk between entries, and is mended");
        self.scrubber.counters.found();
        self.scrubber.counters.repaired();
        report.mended.push(what);
    }

    /// Has damage mended; `true` when the replica steps out, or has done so.
    async fn damaged(&self, log: &Arc<Log>, damage: Damage, report: &mut ScrubReport) -> bool {
        let group = log.group();
        // It was closed while it was read: what is open now may be whole again.
        if self.log_of(group).is_none_or(|open| !Arc::ptr_eq(&open, log)) {
            return true;
        }
        let Damage { segment, place, is_last, reason } = damage;
        let before = self.scrubber.left().get(&(group, segment)).copied();
        if before.is_none() {
            error!(%group, %segment, reason, "damage was found on disk");
            self.scrubber.counters.found();
        }
        let mended = match place {
            DamagedFile::Start => {
                let log = Arc::clone(log);
                let forget = move || log.forget_start(segment);
                let forgotten = executor::run(&*self.env.executor, forget).await;
                forgotten.map_err(|err| err.to_string()).and_then(|forgotten| {
                    forgotten.map(|()| reason.clone()).map_err(|err| err.to_string())
                })
            }
            DamagedFile::Entries if !is_last => {
                let voters = self.voters_of(group);
                let mended = self.mend(log, segment, &voters).await;
                mended
                    .map(|aside| {
                        format!("{reason}; the damaged file is kept as {}", aside.display())
                    })
                    .map_err(|err| format!("{reason}; {}", with_sources(&err)))
            }
            DamagedFile::Entries | DamagedFile::FirstStart if self.is_alone(group) => {
                Err(format!("{reason}; the group has no other replica"))
            }
            // Once it takes no more entries it is mended like others; and once another segment has a start point, the one
            // that cannot be mended is needed no more, and goes.
            DamagedFile::Entries | DamagedFile::FirstStart if group == GroupId::METADATA => {
                if is_last {
                    log.close_last();
                    self.tell_out(SteppedOut { group, reason: reason.clone() }).await;
                }
                Err(format!("{reason}; it is mended behind the next change of the metadata"))
            }
            DamagedFile::Entries | DamagedFile::FirstStart => {
                self.scrubber.left().remove(&(group, segment));
                report.stepped_out.push(reason.clone());
                self.tell_out(SteppedOut { group, reason }).await;
                return true;
            }
        };
        match mended {
            Ok(how) => {
                info!(%group, %segment, how, "damage was mended");
                self.scrubber.left().remove(&(group, segment));
                self.scrubber.counters.repaired();
                report.mended.push(how);
            }
            Err(why) => {
                warn!(%group, %segment, why, "damage is not mended yet");
                report.left.push(why);
                let pause = before.map_or(AGAIN_MIN, |left| (left.pause * 2).min(AGAIN_MAX));
                let left = Left { at: Instant::now() + pause, pause };
                self.scrubber.left().insert((group, segment), left);
            }
        }
        false
    }

    async fn tell_out(&self, out: SteppedOut) {
        let group = out.group;
        if self.scrubber.outs.send(out).await.is_err() {
            warn!(%group, "nobody does anything about a damaged replica");
        }
    }

    /// Whether nobody else has a copy: then the group does with what can be read of this one.
    fn is_alone(&self, group: GroupId) -> bool {
        self.voters_of(group).iter().all(|voter| *voter == self.config.node)
    }

    fn voters_of(&self, group: GroupId) -> BTreeSet<NodeId> {
        self.groups().get(&group).map(|hosted| hosted.member.voters()).unwrap_or_default()
    }
}
