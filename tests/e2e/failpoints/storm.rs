//! Arms failpoints in brokers, waits for them to crash, and restarts them.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{Read, Seek, SeekFrom};
use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;
use std::time::Duration;

use rand::RngExt;
use rand::seq::IndexedRandom;
use tidelog::demo::Load;
use tidelog_broker::faults::{self, FAILING};
use tidelog_types::failpoint::{self, DYING, Site, sites};
use tokio::time::{Instant, sleep};

use super::tally::Tally;
use crate::rot;
use crate::stage::{POLL, Stage, acks_go_on};

const BROKERS: u32 = 3;

/// The only broker whose bits are flipped, so at most one copy of a record is corrupt.
pub(super) const ROTTING: u32 = 3;

/// The approximate size of a segment header.
const HEAD_BYTES: u64 = 128;

/// One in this many flips hits a segment header. That makes the broker refetch everything after it,
/// so more would leave nothing to repair in place.
const HEADS: u32 = 6;

/// The number of crashes between two calm periods.
const DEATHS: u32 = 20;

/// The number of crashes during cluster bootstrap.
const DEATHS_OF_FORMATION: u32 = 24;

/// One in this many crashes also kills all other brokers.
const ALL_AT_ONCE: u32 = 5;

/// How long to wait for a broker to reach a failpoint. One in `LONG` waits uses `WAIT_LONG`,
/// because some cleanup runs only every 10 seconds.
const WAIT: Duration = Duration::from_secs(4);
const WAIT_LONG: Duration = Duration::from_secs(15);
const LONG: u32 = 4;

/// The number of bits to flip at once while a failpoint that needs corruption is below its quota.
const FLIPS: u32 = 3;

/// One in this many crashes strands another broker, while a failpoint that needs a stranded broker
/// is below its quota. The rate rises when few other failpoints remain.
const STRANDS: usize = 10;

/// How long a stranded broker writes alone, and how long the others then write without it. The
/// latter exceeds their retention.
const ALONE: Duration = Duration::from_millis(50);
const AWAY: Duration = Duration::from_secs(6);

/// If this many broker runs in a row reach no failpoint, the remaining ones are considered
/// unreachable.
const IN_VAIN_MAX: u32 = 300;

/// The fault armed in a broker.
enum Plant {
    /// The broker crashes at any of these failpoints.
    Kill(Vec<Site>),
    /// The operation at this failpoint fails with `EIO`.
    Eio(Site),
}

/// One run of a broker process with an armed fault.
struct Life {
    plant: Plant,
    until: Instant,
    /// The position in the broker's log file where this run's output starts.
    log_from: u64,
}

pub(super) struct Storm<'a> {
    stage: &'a mut Stage,
    tally: &'a mut Tally,
    lives: BTreeMap<u32, Life>,
    /// Broker runs since the last crash at a failpoint.
    in_vain: u32,
    /// Brokers that are kept down, and until when.
    away: BTreeMap<u32, Instant>,
}

impl<'a> Storm<'a> {
    pub(super) fn new(stage: &'a mut Stage, tally: &'a mut Tally) -> Self {
        Self { stage, tally, lives: BTreeMap::new(), in_vain: 0, away: BTreeMap::new() }
    }

    /// Bootstraps a cluster while its brokers crash.
    pub(super) async fn of_formation(stage: &'a mut Stage, tally: &'a mut Tally) {
        let mut storm = Self::new(stage, tally);
        let (before, all_at_once) = (storm.kills(), storm.tally.all_at_once);
        let forms =
            |site: &Site| matches!(site.what, "identity" | "votes" | "votes-copy" | "directory");
        storm.deaths(DEATHS_OF_FORMATION, &forms).await;
        storm.end_all();
        storm.tally.forming += storm.kills() - before;
        // Don't count simultaneous crashes during bootstrap: there was no data to lose.
        storm.tally.all_at_once = all_at_once;
        storm.start_calm().await;
    }

    /// The number of crashes at failpoints so far.
    pub(super) fn kills(&self) -> u32 {
        self.tally.kills()
    }

    /// Whether any failpoint that is reachable after bootstrap is still below its quota.
    pub(super) fn is_due(&self) -> bool {
        self.tally.is_due(&is_of_formed)
    }

    /// Runs one storm, in which brokers crash at their armed failpoints.
    pub(super) async fn rage(&mut self) {
        self.end_all();
        self.deaths(DEATHS, &is_of_formed).await;
    }

    /// Kills all brokers, restarts them without failpoints, and checks that writes succeed.
    pub(super) async fn calm(&mut self, load: &Load) {
        self.end_all();
        self.start_calm().await;
        acks_go_on(load, 20).await;
    }

    async fn start_calm(&mut self) {
        for id in 1..=BROKERS {
            self.stage.cluster.broker_mut(id).set_variables(BTreeMap::new());
        }
        self.stage.start_all().await;
    }

    async fn deaths(&mut self, deaths: u32, of: &impl Fn(&Site) -> bool) {
        let end = self.kills() + deaths;
        for id in 1..=BROKERS {
            self.start(id, of);
        }
        while self.kills() < end && self.tally.is_due(of) {
            assert!(self.in_vain < IN_VAIN_MAX, "{}", self.tally);
            sleep(POLL).await;
            for id in 1..=BROKERS {
                self.look_at(id, of).await;
            }
        }
    }

    async fn look_at(&mut self, id: u32, of: &impl Fn(&Site) -> bool) {
        if let Some(until) = self.away.get(&id) {
            if Instant::now() > *until {
                self.away.remove(&id);
                self.start(id, of);
            }
            return;
        }
        let ended = self.stage.cluster.broker_mut(id).ended().unwrap();
        match ended {
            Some(status) => {
                self.bury(id, Some(status));
                if self.is_time_to_strand(of) {
                    self.strand_another(id).await;
                } else if self.stage.rng.random_ratio(1, ALL_AT_ONCE) {
                    self.end_all();
                    self.tally.all_at_once += 1;
                }
                for id in 1..=BROKERS {
                    if !self.lives.contains_key(&id) && !self.away.contains_key(&id) {
                        self.start(id, of);
                    }
                }
            }
            None if self.lives.get(&id).is_some_and(|life| Instant::now() > life.until) => {
                self.end(id);
                self.start(id, of);
            }
            None => {}
        }
    }

    fn is_time_to_strand(&mut self, of: &impl Fn(&Site) -> bool) -> bool {
        let others = self.tally.count_due(&|site| of(site) && !is_of_stranded(site));
        self.away.is_empty()
            && self.tally.is_due(&|site| of(site) && is_of_stranded(site))
            && self.stage.rng.random_range(0..others.clamp(2, STRANDS)) == 0
    }

    /// Strands a broker other than `ended`: runs it alone briefly, then keeps it down. On its
    /// return it must truncate the entries it wrote alone, and the entries it missed have been
    /// deleted.
    async fn strand_another(&mut self, ended: u32) {
        let others: Vec<u32> = (1..=BROKERS).filter(|id| *id != ended).collect();
        let stranded = *others.choose(&mut self.stage.rng).unwrap();
        for id in others.into_iter().filter(|id| *id != stranded) {
            self.end(id);
        }
        sleep(ALONE).await;
        self.end(stranded);
        self.away.insert(stranded, Instant::now() + AWAY);
    }

    fn end(&mut self, id: u32) {
        self.stage.cluster.broker_mut(id).kill().unwrap();
        self.bury(id, None);
    }

    fn end_all(&mut self) {
        self.away.clear();
        self.stage.cluster.kill_all().unwrap();
        let ids: Vec<u32> = self.lives.keys().copied().collect();
        ids.into_iter().for_each(|id| self.bury(id, None));
    }

    /// Records why a broker stopped. `ended` is its exit status, or `None` if the test killed it.
    fn bury(&mut self, id: u32, ended: Option<ExitStatus>) {
        let life = self.lives.remove(&id).expect("only a living broker ends");
        let said = self.said(id, life.log_from);
        let died = said.lines().find_map(|line| line.strip_prefix(DYING));
        let failed = said.contains(FAILING);
        match (life.plant, ended) {
            // The broker may have reached a failpoint just as it was killed.
            (Plant::Kill(sites), _) if died.is_some() => {
                let at = died.unwrap_or_default().trim();
                let site = sites.into_iter().find(|site| site.to_string() == at);
                let signal = ended.and_then(|status| status.signal());
                assert!(ended.is_none() || signal == Some(9), "broker {id}: {ended:?}\n{said}");
                self.tally.killed(site.unwrap_or_else(|| panic!("{at} is not planted\n{said}")));
                self.in_vain = 0;
            }
            (Plant::Kill(sites), None) => {
                sites.into_iter().for_each(|site| self.tally.missed(site));
                self.tally.from_outside += 1;
                self.in_vain += 1;
            }
            (Plant::Eio(site), _) if failed => {
                self.tally.failed(&format!("{}/{}", site.what, site.step));
            }
            (Plant::Eio(_), None) => self.tally.from_outside += 1,
            (_, Some(status)) => panic!("broker {id} ended by itself, {status}:\n{said}"),
        }
    }

    /// Returns a broker's log output from byte `from` onwards.
    fn said(&self, id: u32, from: u64) -> String {
        let mut log = File::open(self.stage.cluster.broker(id).log()).unwrap();
        log.seek(SeekFrom::Start(from)).unwrap();
        let mut said = Vec::new();
        log.read_to_end(&mut said).unwrap();
        String::from_utf8_lossy(&said).into_owned()
    }

    /// Starts a broker with a fault armed. For [`ROTTING`], sometimes flips bits first.
    fn start(&mut self, id: u32, of: &impl Fn(&Site) -> bool) {
        let may_rot = id == ROTTING && self.stage.cluster.broker(id).data_dir().exists();
        let flips = match self.tally.is_due(&|site| of(site) && is_of_rot(site)) {
            true => FLIPS,
            false => u32::from(self.stage.rng.random_ratio(1, 3)),
        };
        for _ in 0..if may_rot { flips } else { 0 } {
            self.flip();
        }
        let rng = &mut self.stage.rng;
        let mut faults = Vec::new();
        let mut variables = BTreeMap::new();
        let plant = if !self.away.is_empty() {
            // Keep the other brokers running, so that the stranded one falls behind.
            Plant::Kill(Vec::new())
        } else if rng.random_ratio(1, 10) {
            let disks: Vec<Site> = sites().filter(|site| is_of_disk(site) && of(site)).collect();
            let site = *disks.choose(rng).unwrap();
            let passes = self.tally.passes(rng, site);
            faults.push(format!("eio={}/{}:{passes}", site.what, site.step));
            Plant::Eio(site)
        } else {
            let comes_by = |site: &Site| of(site) && (id == ROTTING || !is_of_rot(site));
            let sites = self.tally.due(rng, &comes_by);
            let planted: Vec<String> = sites
                .iter()
                .map(|site| format!("{site}:{}", self.tally.passes(rng, *site)))
                .collect();
            if !planted.is_empty() {
                variables.insert(failpoint::VARIABLE.to_owned(), planted.join(","));
            }
            Plant::Kill(sites)
        };
        if rng.random_ratio(1, 8) {
            faults.push(format!("fdatasync-delay={}ms", rng.random_range(1..40)));
            self.tally.slow += 1;
        }
        variables.insert(faults::VARIABLE.to_owned(), faults.join(","));
        let wait = match &plant {
            _ if !self.away.is_empty() => AWAY + WAIT,
            // This broker has no failpoints and only provides a quorum for the others.
            Plant::Kill(sites) if sites.is_empty() => WAIT_LONG * 4,
            _ if rng.random_ratio(1, LONG) => WAIT_LONG,
            _ => WAIT,
        };
        let broker = self.stage.cluster.broker_mut(id);
        let log_from = fs::metadata(broker.log()).map_or(0, |log| log.len());
        broker.set_variables(variables);
        broker.start().unwrap();
        self.lives.insert(id, Life { plant, until: Instant::now() + wait, log_from });
    }

    /// Flips a bit in the durable data of [`ROTTING`], which the other brokers still hold. The bit
    /// is either anywhere or in a segment header, which is checked whenever the segment is opened.
    fn flip(&mut self) {
        let mut files = rot::settled_files(self.stage.cluster.broker(ROTTING).data_dir());
        if self.stage.rng.random_ratio(1, HEADS) {
            files.iter_mut().for_each(|(_, bytes)| *bytes = (*bytes).min(HEAD_BYTES));
        }
        if !files.is_empty() {
            rot::flip(&mut self.stage.rng, &files);
            self.tally.flips += 1;
        }
    }
}

/// Whether `site` is reachable after bootstrap, when the broker's identity is already written.
pub(super) fn is_of_formed(site: &Site) -> bool {
    site.what != "identity"
}

/// Whether `site` is reachable only if the broker's log has diverged, or ends before the leader's
/// starts.
fn is_of_stranded(site: &Site) -> bool {
    site.what == "replica" && matches!(site.step, "truncate" | "install")
}

/// Whether `site` is reachable only if the broker finds corruption.
fn is_of_rot(site: &Site) -> bool {
    site.what == "aside"
}

fn is_of_disk(site: &Site) -> bool {
    !matches!(site.what, "replica" | "answer")
}
