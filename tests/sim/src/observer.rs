//! Observes a running cluster from outside: its leaders and the durable state on its disks.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use tidelog_log::disk::read_all;
use tidelog_types::{BrokerId, PartitionId, Term};

use crate::cluster::DATA_DIR;
use crate::disk::TracedDisk;
use crate::faults::Kind;
use crate::history::Shared;
use crate::invariants::rot_is_found::Rotten;
use crate::invariants::{
    leaders_have_durable_votes, stored_acks_are_never_given_up, votes_cover_the_log,
    votes_never_go_back, wiped_brokers_stay_out,
};
use crate::plan::Plan;
use crate::trace::Trace;
use crate::votes::{self, Votes};

/// How often votes are checked.
const VOTES_EVERY: Duration = Duration::from_millis(200);

/// How often the free space of each disk is sampled.
const SPACE_EVERY: Duration = Duration::from_millis(20);

/// How often log ends are checked. Each check reads a segment of every Raft group.
const LOGS_EVERY: Duration = Duration::from_secs(2);

/// The start of the message that a new leader logs.
const LED: &str = "became leader group=";

/// Checks invariants between simulation steps.
pub(crate) struct Observer {
    trace: Trace,
    history: Shared,
    disks: Vec<TracedDisk>,
    /// How many bytes of the trace have been processed.
    read: usize,
    votes: Vec<Votes>,
    votes_at: Duration,
    logs_at: Duration,
    space_at: Duration,
    /// The broker whose `votes.log` was lost or rolled back. Its votes are not checked.
    forgetful: Option<u32>,
    /// The latest leader of each Raft group.
    leaders: BTreeMap<String, BrokerId>,
    /// The highest term in which each Raft group has had a leader.
    terms: BTreeMap<String, Term>,
    /// The broker that lost its disk, and the votes that were on it.
    wiped: Option<(u32, Votes)>,
    /// The replicas that were corrupted.
    rotten: Rotten,
    plan: Arc<Plan>,
}

impl Observer {
    pub(crate) fn new(
        trace: Trace,
        history: Shared,
        disks: Vec<TracedDisk>,
        plan: Arc<Plan>,
    ) -> Self {
        let votes = vec![Votes::new(); disks.len()];
        let (votes_at, logs_at) = (Duration::ZERO, Duration::ZERO);
        let (leaders, wiped, rotten) = (BTreeMap::new(), None, Rotten::new());
        Self {
            trace,
            history,
            disks,
            read: 0,
            votes,
            votes_at,
            logs_at,
            space_at: Duration::ZERO,
            forgetful: None,
            leaders,
            terms: BTreeMap::new(),
            wiped,
            rotten,
            plan,
        }
    }

    /// Saves the votes of `broker` just before its disk is wiped.
    pub(crate) fn wipes(&mut self, broker: u32) {
        self.look_at_votes();
        let votes = std::mem::take(&mut self.votes[broker as usize - 1]);
        // A broker that has not joined yet has nothing to forget.
        if votes.is_empty() && identity(&self.disks[broker as usize - 1]).is_empty() {
            return;
        }
        self.wiped = Some((broker, votes));
        self.history.lock().torn_tail_waits.wiped = Some(BrokerId(broker));
    }

    /// Saves the votes of `broker` just before it loses its `votes.log`.
    pub(crate) fn loses_votes(&mut self, broker: u32) {
        self.look_at_votes();
        self.wiped = Some((broker, std::mem::take(&mut self.votes[broker as usize - 1])));
        self.forgetful = Some(broker);
    }

    /// Records that a fault has removed, emptied or rolled back `path`.
    pub(crate) fn lost_file(&self, path: &Path) {
        self.history.lock().lost_file = Some(path.to_owned());
    }

    /// Records that the log of `group` on `broker` was corrupted.
    pub(crate) fn rotted(&mut self, broker: u32, group: String) {
        self.rotten.insert((broker, group), self.trace.look(str::len));
    }

    /// The value of the last acknowledged record in `partition` of the main topic.
    pub(crate) fn acked_last(&self, partition: PartitionId) -> Option<String> {
        self.history.lock().acked_last.get(&partition).map(|(_, value)| value.clone())
    }

    /// The replicas that must detect corruption and be quarantined.
    pub(crate) const fn rotten(&self) -> &Rotten {
        &self.rotten
    }

    /// The latest leader of the `n`th Raft group, modulo the number of Raft groups.
    pub(crate) fn leader(&self, n: u64) -> Option<BrokerId> {
        let n = n.checked_rem(self.leaders.len() as u64)?;
        self.leaders.values().nth(n as usize).copied()
    }

    /// Checks what has happened up to `now`.
    pub(crate) fn step(&mut self, now: Duration) {
        if now >= self.space_at {
            self.space_at = now + SPACE_EVERY;
            for (broker, disk) in (1..).zip(&self.disks) {
                disk.compare_free_space(self.plan.free_min(broker), SPACE_EVERY);
            }
        }
        let elected = self.elected();
        let logs_due = now >= self.logs_at;
        if now >= self.votes_at || logs_due || !elected.is_empty() {
            self.votes_at = now + VOTES_EVERY;
            self.look_at_votes();
        }
        for (leader, group, term) in elected {
            // A vote cast before a disk was wiped still counts, even if it arrived afterwards.
            let mut votes: Vec<_> = self.votes.iter().map(|disk| vec![disk]).collect();
            if let Some((broker, lost)) = &self.wiped {
                votes[*broker as usize - 1].push(lost);
            }
            let enough = self.plan.voters_min(&group) / 2 + 1;
            let found = leaders_have_durable_votes::check((leader, &group, term), &votes, enough);
            self.history.note("leaders_have_durable_votes", found);
            self.check_stored_acks(leader, &group, term);
            self.leaders.insert(group, leader);
        }
        if logs_due {
            self.logs_at = now + LOGS_EVERY;
            let remembers = |(n, _): &(usize, &TracedDisk)| self.forgetful != Some(*n as u32 + 1);
            for (n, disk) in self.disks.iter().enumerate().filter(remembers) {
                let terms = votes::last_terms(disk);
                let found = votes_cover_the_log::check(n as u32 + 1, &self.votes[n], &terms);
                self.history.note("votes_cover_the_log", found);
            }
        }
    }

    /// Checks that a new leader has the last acknowledged record. No disk has that value in a Raft
    /// group of another topic, so those pass.
    fn check_stored_acks(&mut self, leader: BrokerId, group: &str, term: Term) {
        let highest = self.terms.entry(group.to_owned()).or_insert(term);
        *highest = term.max(*highest);
        // Delayed votes can elect a leader after its successor. And a leader rightly lacks a record
        // that it has evicted, or that it is about to repair.
        let needs_repair = |kind| matches!(kind, Kind::Decay | Kind::LostFile);
        if term < *highest
            || self.plan.tiering
            || self.plan.faults.iter().any(|fault| needs_repair(fault.kind))
        {
            return;
        }
        let partition = group.rsplit_once('-').and_then(|(_, number)| number.parse().ok());
        let Some(acked) = partition.and_then(|number| self.acked_last(PartitionId(number))) else {
            return;
        };
        let given_up = self.history.lock().torn_tail_waits.given_up.clone();
        let found =
            stored_acks_are_never_given_up::check(&self.disks, (leader, group), &acked, &given_up);
        self.history.note("stored_acks_are_never_given_up", found);
    }

    /// Returns the leaders elected since the last call.
    fn elected(&mut self) -> Vec<(BrokerId, String, Term)> {
        let from = self.read;
        let (elected, read) = self.trace.look(|text| {
            let new = text[from..].lines().filter(|line| line.contains(LED));
            (new.filter_map(parse).collect(), text.len())
        });
        self.read = read;
        elected
    }

    fn look_at_votes(&mut self) {
        for n in 0..self.disks.len() {
            match votes::durable(&self.disks[n]) {
                votes if self.forgetful == Some(n as u32 + 1) => {
                    self.votes[n] = votes.unwrap_or_default();
                }
                Ok(votes) => {
                    let found = votes_never_go_back::check(n as u32 + 1, &self.votes[n], &votes);
                    self.history.note("votes_never_go_back", found);
                    if self.wiped.as_ref().is_some_and(|(broker, _)| *broker == n as u32 + 1)
                        && votes != self.votes[n]
                    {
                        let found =
                            wiped_brokers_stay_out::check(&identity(&self.disks[n]), &votes);
                        self.history.note("wiped_brokers_stay_out", found);
                    }
                    self.votes[n] = votes;
                }
                Err(what) => self.history.note("votes_never_go_back", Err(what)),
            }
        }
    }
}

/// The durable identity file on `disk`, or nothing if there is none.
fn identity(disk: &TracedDisk) -> String {
    let file = read_all(&disk.durable(), &Path::new(DATA_DIR).join("node.toml"));
    file.map(|bytes| String::from_utf8_lossy(&bytes).into_owned()).unwrap_or_default()
}

/// Parses the broker, Raft group and term from a new leader's log line.
fn parse(line: &str) -> Option<(BrokerId, String, Term)> {
    let broker = line.split("name=\"broker-").nth(1)?.split('"').next()?.parse().ok()?;
    let (group, term) = line.split(LED).nth(1)?.split_once(" epoch=")?;
    let term = term.split_whitespace().next()?.parse().ok()?;
    Some((BrokerId(broker), group.to_owned(), Term(term)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn line_of_a_new_leader_is_read() {
        let line = "1 log INFO node{name=\"broker-2\"}: x: became leader group=abc-0 epoch=7";
        assert_eq!(parse(line), Some((BrokerId(2), "abc-0".to_owned(), Term(7))));
    }
}
