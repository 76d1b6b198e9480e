//! Compares the backlog with a naive model, under random operations and failovers.
//!
//! The model keeps a state for every record of the log, and has no cursor, index or change list.

use std::collections::BTreeSet;
use std::sync::Arc;

use tidelog_state::queue::{
    Action, Backlog, DeadLetterTarget, DeathReason, EntryState, LeaseId, QueueSettings, RecordInfo,
    SettleOutcome,
};
use tidelog_types::{Offset, Timestamp};

use super::{Replica, queue, record};
use crate::dice::{Dice, seeds};

const RECORDS: usize = 40;
const STEPS: usize = 600;
const FAILOVER_GRACE_MS: i64 = 5_000;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Stage {
    #[default]
    Unread,
    Ready,
    Leased(i64),
    Waiting(i64),
    Dying(DeathReason),
    Finished,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Job {
    stage: Stage,
    key: Option<u32>,
    expires: Option<i64>,
    lease: u64,
    deliveries: u32,
    failures: u32,
}

impl Job {
    fn finished() -> Self {
        Self { stage: Stage::Finished, ..Self::default() }
    }

    const fn is_tracked(&self) -> bool {
        !matches!(self.stage, Stage::Unread | Stage::Finished)
    }

    const fn is_leased(&self) -> bool {
        matches!(self.stage, Stage::Leased(_))
    }

    fn new(record: &RecordInfo, rules: &QueueSettings, now: i64) -> Self {
        let due = record.due.map_or(i64::MIN, |due| due.0);
        let ttl = [record.ttl_ms, rules.ttl_ms].into_iter().flatten().min();
        Self {
            stage: if due > now { Stage::Waiting(due) } else { Stage::Ready },
            key: record.key.filter(|_| rules.ordered),
            expires: ttl.map(|ttl| due.max(record.timestamp.0) + ttl as i64),
            ..Self::default()
        }
    }

    fn die(&mut self, reason: DeathReason, rules: &QueueSettings) {
        self.stage = Stage::Dying(reason);
        let is_unwanted = reason == DeathReason::Expired && rules.discards_expired;
        if is_unwanted || rules.dead_letter == DeadLetterTarget::Discard {
            *self = Self::finished();
        }
    }

    fn release(&mut self, delay_ms: u64, now: i64) {
        let loop_delay_ms = match self.deliveries {
            ..10 => 0,
            count @ 10..20 => 1 << (count - 10),
            _ => 1_000,
        };
        let delay_ms = loop_delay_ms.max(delay_ms as i64);
        self.stage = if delay_ms == 0 { Stage::Ready } else { Stage::Waiting(now + delay_ms) };
    }

    fn fail(&mut self, delay_ms: Option<u64>, rules: &QueueSettings, now: i64) {
        self.failures += 1;
        let double = |ms: u64, _| rules.backoff_max_ms.min(2 * ms);
        let backoff_ms = (1..self.failures).fold(rules.backoff_min_ms, double);
        if rules.delivery_limit == Some(self.failures.into()) {
            self.die(DeathReason::DeliveryLimit, rules);
        } else {
            self.release(delay_ms.unwrap_or(backoff_ms), now);
        }
    }

    fn settle(
        &mut self,
        lease: u64,
        action: &Action,
        rules: &QueueSettings,
        now: i64,
    ) -> SettleOutcome {
        let may_be_late = matches!(action, Action::Ack | Action::Reclaim { .. })
            && !rules.ordered
            && self.deliveries > 0;
        match self.stage {
            Stage::Finished => return SettleOutcome::Finished,
            Stage::Leased(_) if self.lease == lease => {}
            Stage::Ready | Stage::Waiting(_) if self.lease == lease && may_be_late => {}
            _ => return SettleOutcome::LeaseLost,
        }
        match action {
            Action::Ack => *self = Self::finished(),
            Action::Retry { delay_ms, .. } => self.fail(*delay_ms, rules, now),
            Action::Release { delay_ms } => self.release(*delay_ms, now),
            Action::Renew { lease_ms } => self.stage = Stage::Leased(now + *lease_ms as i64),
            Action::Reclaim { lease_ms } => {
                if !self.is_leased() {
                    self.failures = self.failures.saturating_sub(1);
                }
                self.stage = Stage::Leased(now + *lease_ms as i64);
            }
            Action::Return => {
                (self.stage, self.lease) = (Stage::Ready, 0);
                self.deliveries -= 1;
            }
            Action::Reject { .. } => {
                self.failures += 1;
                self.die(DeathReason::Rejected, rules);
            }
        }
        SettleOutcome::Applied
    }

    /// When the job next changes by itself.
    fn timer(&self, leases_expire_from: i64) -> Option<i64> {
        match self.stage {
            Stage::Leased(until) => Some(until.max(leases_expire_from)),
            Stage::Waiting(until) => Some(until),
            Stage::Ready => self.expires.map(|time| time + 1),
            _ => None,
        }
    }

    fn fire_timer(&mut self, rules: &QueueSettings, now: i64) {
        match self.stage {
            Stage::Leased(_) => self.fail(Some(0), rules, now),
            Stage::Waiting(_) => self.stage = Stage::Ready,
            _ => self.die(DeathReason::Expired, rules),
        }
    }
}

struct World {
    dice: Dice,
    rules: QueueSettings,
    log: Vec<RecordInfo>,
    now: i64,
    leases_expire_from: i64,
    last_lease: u64,
    jobs: Vec<Job>,
    /// The jobs at the last commit, from which a new leader continues.
    committed: Vec<Job>,
    backlog: Backlog,
    replica: Replica,
}

#[test]
fn backlog_behaves_like_a_naive_model() {
    let mut reached = BTreeSet::new();
    for seed in seeds(200) {
        println!("SEED={seed}");
        let mut world = World::new(seed);
        for _ in 0..STEPS {
            world.step();
            world.compare();
            reached.extend(world.jobs.iter().filter_map(|job| match job.stage {
                Stage::Dying(reason) => Some(reason.name()),
                _ => None,
            }));
        }
    }
    if std::env::var("SEED").is_err() {
        assert_eq!(reached, ["delivery_limit", "expired", "maxlen", "rejected"].into());
    }
}

impl World {
    fn new(seed: u64) -> Self {
        let mut dice = Dice(seed);
        let mut rules = QueueSettings::default();
        (rules.ordered, rules.discards_expired) = (dice.one_in(2), dice.one_in(3));
        rules.delivery_limit = dice.one_in(2).then(|| 1 + dice.below(4) as u64);
        rules.ttl_ms = dice.one_in(4).then(|| dice.below(20_000) as u64);
        rules.backoff_min_ms = 100 * dice.below(3) as u64;
        rules.backoff_max_ms = 500;
        if !dice.one_in(4) {
            rules.dead_letter = DeadLetterTarget::Queue("jobs.dlq".into());
        }
        let new_record = |offset| {
            let mut record = record(offset, Timestamp(dice.below(10_000) as i64));
            record.key = (!dice.one_in(5)).then(|| dice.below(4) as u32);
            record.due = dice.one_in(5).then(|| Timestamp(dice.below(30_000) as i64));
            record.ttl_ms = dice.one_in(8).then(|| dice.below(20_000) as u64);
            record
        };
        let log = (0..RECORDS as u64).map(new_record).collect();
        let mut backlog = Backlog::start(Arc::new(queue("jobs", rules.clone())), Offset::ZERO);
        let mut replica = Replica::with_records(RECORDS as u32);
        replica.commit(&mut backlog);
        let jobs = vec![Job::default(); RECORDS];
        let (now, leases_expire_from, last_lease, committed) = (0, 0, 0, jobs.clone());
        Self {
            dice,
            rules,
            log,
            now,
            leases_expire_from,
            last_lease,
            jobs,
            committed,
            backlog,
            replica,
        }
    }

    fn step(&mut self) {
        let (any, now) = (self.dice.below(RECORDS), Timestamp(self.now));
        match self.dice.below(200) {
            0..30 => self.admit(),
            30..80 => self.lease(),
            80..140 => self.settle(),
            140..160 => self.pass_time(),
            160..178 => {
                self.replica.commit(&mut self.backlog);
                self.committed.clone_from(&self.jobs);
            }
            178..181 => {
                self.backlog = self.replica.fail_over(self.backlog.queue(), now);
                self.jobs.clone_from(&self.committed);
                self.leases_expire_from = self.now + FAILOVER_GRACE_MS;
            }
            181..189 => {
                if let Some(at) = self.pick(|job| matches!(job.stage, Stage::Dying(_))) {
                    self.backlog.finish(Offset(at as u64));
                    self.jobs[at] = Job::finished();
                }
            }
            189..194 => self.revive(any),
            194..196 => {
                let head = self.jobs.iter_mut().find(|job| job.stage == Stage::Ready);
                assert_eq!(self.backlog.drop_head(now), head.is_some());
                head.into_iter().for_each(|job| job.die(DeathReason::MaxLength, &self.rules));
            }
            196 => {
                let is_spared = |job: &Job| matches!(job.stage, Stage::Leased(_) | Stage::Dying(_));
                let purged = self.finish_below(any, is_spared);
                assert_eq!(self.backlog.purge(Offset(any as u64)), purged);
            }
            197 => {
                let lost = self.finish_below(any / 4, |_| false);
                assert_eq!(self.backlog.trim(Offset(any as u64 / 4)), lost);
            }
            _ => {
                self.backlog.seek(Offset(any as u64 / 2));
                self.jobs.fill(Job::default());
                self.jobs[..any / 2].fill(Job::finished());
            }
        }
    }

    fn admit(&mut self) {
        let Some(at) = self.jobs.iter().position(|job| job.stage == Stage::Unread) else { return };
        if self.dice.one_in(10) {
            self.backlog.skip_to(Offset(at as u64 + 1));
            self.jobs[at] = Job::finished();
        } else {
            self.backlog.admit(&self.log[at], Timestamp(self.now));
            self.jobs[at] = Job::new(&self.log[at], &self.rules, self.now);
        }
    }

    /// Leases one record, and perhaps those that follow it in its key.
    fn lease(&mut self) {
        let (leasable, ms) = (self.leasable(), self.dice.below(3_000));
        let mut next = leasable.get(self.dice.below(2)).map(|offset| offset.0 as usize);
        self.last_lease += 1;
        while let Some(at) = next {
            let (offset, lease) = (Offset(at as u64), LeaseId::new(self.last_lease));
            self.backlog.lease(offset, lease, ms as u64, Timestamp(self.now));
            let job = &mut self.jobs[at];
            (job.stage, job.lease) = (Stage::Leased(self.now + ms as i64), self.last_lease);
            job.deliveries += 1;
            let key = job.key;
            next = (at + 1..RECORDS)
                .find(|it| key.is_some() && self.jobs[*it].key == key)
                .filter(|it| self.jobs[*it].stage == Stage::Ready);
            assert_eq!(self.backlog.next_of_key(offset), next.map(|it| Offset(it as u64)));
            next = next.filter(|_| self.dice.one_in(2));
        }
    }

    /// Settles a record, usually under its latest lease.
    fn settle(&mut self) {
        let leased = self.pick(Job::is_leased).filter(|_| !self.dice.one_in(4));
        let at = leased.unwrap_or_else(|| self.dice.below(RECORDS));
        let lease = self.jobs[at].lease.saturating_sub(self.dice.one_in(6).into()).max(1);
        let (ms, error) = (500 * self.dice.below(3) as u64, "failed".to_owned());
        let action = match self.dice.below(13) {
            0..3 => Action::Ack,
            3..6 => Action::Retry { delay_ms: self.dice.one_in(2).then_some(ms), error },
            6..9 => Action::Release { delay_ms: ms },
            9 => Action::Return,
            10 => Action::Reject { error },
            11 => Action::Reclaim { lease_ms: ms },
            _ => Action::Renew { lease_ms: ms },
        };
        let (offset, now) = (Offset(at as u64), Timestamp(self.now));
        let outcome = self.backlog.settle(offset, LeaseId::new(lease), &action, now);
        let expected = self.jobs[at].settle(lease, &action, &self.rules, self.now);
        assert_eq!(outcome, expected, "{action:?} of {offset}");
    }

    /// Often stops exactly at the next timer, or just before it.
    fn pass_time(&mut self) {
        self.now = match self.backlog.next_timer().filter(|_| self.dice.one_in(2)) {
            Some(timer) => self.now.max(timer.0 - self.dice.below(2) as i64),
            None => self.now + self.dice.below(1_000) as i64,
        };
        self.backlog.fire_timers(Timestamp(self.now));
        for job in &mut self.jobs {
            while job.timer(self.leases_expire_from).is_some_and(|time| time <= self.now) {
                job.fire_timer(&self.rules, self.now);
            }
        }
    }

    fn revive(&mut self, at: usize) {
        let mut record = self.log[at];
        self.backlog.revive(&record, Timestamp(self.now));
        if self.jobs[at].stage == Stage::Finished {
            (record.timestamp, record.due) = (Timestamp(self.now), None);
            self.jobs[at] = Job::new(&record, &self.rules, self.now);
        }
    }

    fn finish_below(&mut self, end: usize, is_spared: impl Fn(&Job) -> bool) -> u64 {
        let mut count = 0;
        for job in self.jobs[..end].iter_mut().filter(|job| !is_spared(job)) {
            count += u64::from(job.stage != Stage::Finished);
            *job = Job::finished();
        }
        count
    }

    fn pick(&mut self, is_wanted: impl Fn(&Job) -> bool) -> Option<usize> {
        let wanted: Vec<_> = (0..RECORDS).filter(|at| is_wanted(&self.jobs[*at])).collect();
        wanted.get(self.dice.below(wanted.len().max(1))).copied()
    }

    fn offsets(&self, is_wanted: impl Fn(usize, &Job) -> bool) -> Vec<Offset> {
        let wanted = self.jobs.iter().enumerate().filter(|(at, job)| is_wanted(*at, job));
        wanted.map(|(at, _)| Offset(at as u64)).collect()
    }

    fn leasable(&self) -> Vec<Offset> {
        self.offsets(|at, job| {
            let blocks = |(other_at, other): (usize, &Job)| {
                other.key == job.key && (other_at < at || other.is_leased())
            };
            job.stage == Stage::Ready
                && (job.key.is_none() || !self.jobs.iter().enumerate().any(blocks))
        })
    }

    fn compare(&self) {
        let backlog = &self.backlog;
        for (at, job) in self.jobs.iter().enumerate() {
            assert_eq!(job_in(backlog, Offset(at as u64)), *job, "record {at}");
        }
        assert_eq!(Vec::from_iter(backlog.leasable()), self.leasable());
        let dying = self.offsets(|_, job| matches!(job.stage, Stage::Dying(_)));
        assert_eq!(Vec::from_iter(backlog.dying()), dying);
        let latest = self.offsets(|_, job| job.is_leased() && job.lease == self.last_lease);
        assert_eq!(Vec::from_iter(backlog.leased_under(LeaseId::new(self.last_lease))), latest);
        let timers = self.jobs.iter().filter_map(|job| job.timer(self.leases_expire_from));
        assert_eq!(backlog.next_timer(), timers.min().map(Timestamp));

        let count = |is_wanted: fn(&Job) -> bool| self.offsets(|_, job| is_wanted(job)).len();
        let counts = backlog.counts();
        assert_eq!(counts.available, count(|job| job.stage == Stage::Ready));
        assert_eq!((counts.leased, counts.dying), (count(Job::is_leased), dying.len()));
        let all = counts.available + counts.leased + counts.waiting + counts.dying;
        assert_eq!(all, count(Job::is_tracked));
    }
}

fn job_in(backlog: &Backlog, offset: Offset) -> Job {
    let Some(entry) = backlog.table().entries.get(&offset) else {
        return if offset < backlog.table().cursor { Job::finished() } else { Job::default() };
    };
    Job {
        stage: match &entry.state {
            EntryState::Available => Stage::Ready,
            EntryState::Leased(until) => Stage::Leased(until.0),
            EntryState::Waiting(until) => Stage::Waiting(until.0),
            EntryState::Dying { reason, .. } => Stage::Dying(*reason),
        },
        key: entry.key,
        expires: entry.expires.map(|time| time.0),
        lease: entry.lease.0,
        deliveries: entry.deliveries,
        failures: entry.failures,
    }
}
