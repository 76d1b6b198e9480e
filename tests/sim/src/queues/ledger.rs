//! What the clients of the queue have observed, and the checks on it.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use tidelog_client::ReadRecord;
use tidelog_client::queue::{self, Receipt};

use crate::history::Place;

/// Orders the observations of all clients.
pub(super) type Tick = u64;

/// The content of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Job {
    pub(super) id: u64,
    pub(super) key: u64,
    pub(super) is_poison: bool,
}

#[derive(Debug, Default)]
pub(super) struct Ledger {
    clock: Tick,
    records: BTreeMap<Place, Observed>,
    /// The ids of the poison jobs that a worker got after the redrive.
    pub(super) redriven: BTreeSet<u64>,
}

/// The life of one record.
#[derive(Debug)]
struct Observed {
    job: Job,
    deliveries: Vec<Delivery>,
    settlements: Vec<Settlement>,
}

#[derive(Debug)]
struct Delivery {
    receipt: Receipt,
    count: u32,
    asked: Tick,
    received: Tick,
}

#[derive(Debug)]
struct Settlement {
    /// The delivery count of the lease.
    count: u32,
    finishes: bool,
    asked: Tick,
    applied: Option<Tick>,
}

impl Job {
    pub(super) fn of(record: &ReadRecord) -> Self {
        let text = String::from_utf8_lossy(record.value.as_deref().unwrap_or_default());
        let numbers: Vec<u64> = text.split('/').map(|it| it.parse().expect("a number")).collect();
        Self { id: numbers[0], key: numbers[1], is_poison: numbers[2] == 1 }
    }
}

impl fmt::Display for Job {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}/{}", self.id, self.key, u8::from(self.is_poison))
    }
}

impl Ledger {
    pub(super) fn tick(&mut self) -> Tick {
        self.clock += 1;
        self.clock
    }

    pub(super) fn sent(&mut self, job: Job, place: Place) {
        self.at(place, job);
    }

    pub(super) fn delivered(&mut self, leased: &queue::Job, asked: Tick) {
        let (receipt, count, received) = (leased.receipt, leased.delivery_count, self.tick());
        self.of(leased).deliveries.push(Delivery { receipt, count, asked, received });
    }

    /// Notes that a settlement is about to be sent. Pass the result to [`Ledger::applied`].
    pub(super) fn settling(&mut self, leased: &queue::Job, finishes: bool) -> (Place, usize) {
        let (count, asked) = (leased.delivery_count, self.tick());
        let settlements = &mut self.of(leased).settlements;
        settlements.push(Settlement { count, finishes, asked, applied: None });
        (place(leased), settlements.len() - 1)
    }

    pub(super) fn applied(&mut self, (place, index): (Place, usize)) {
        let now = self.tick();
        self.records.get_mut(&place).expect("it was noted").settlements[index].applied = Some(now);
    }

    pub(super) fn finished_count(&self) -> usize {
        self.records.values().filter(|it| it.first_finish().is_some()).count()
    }

    pub(super) fn delivered_poison(&self) -> BTreeSet<u64> {
        self.records.values().filter(|it| it.job.is_poison).map(|it| it.job.id).collect()
    }

    pub(super) fn unfinished_job(&self) -> Option<String> {
        self.find(|_, record| record.first_finish().is_none())
    }

    pub(super) fn delivery_after_finish(&self) -> Option<String> {
        self.find(|_, record| {
            let finishes = record.settlements.iter().filter(|it| it.finishes);
            let finished = finishes.filter_map(|it| it.applied).min();
            finished.is_some_and(|finished| record.deliveries.iter().any(|it| it.asked > finished))
        })
    }

    pub(super) fn stale_lease(&self) -> Option<String> {
        self.find(|_, Observed { deliveries, settlements, .. }| {
            let is_stale = |old: &Settlement| {
                deliveries.iter().any(|new| new.count > old.count && new.received < old.asked)
            };
            let has_twin = |one: &Delivery| {
                deliveries
                    .iter()
                    .any(|other| other.count == one.count && other.receipt != one.receipt)
            };
            settlements.iter().any(|it| it.applied.is_some() && is_stale(it))
                || deliveries.iter().any(has_twin)
        })
    }

    /// Finds a job that was delivered before any worker had tried to finish an earlier one of its key.
    pub(super) fn overtaken_job(&self) -> Option<String> {
        self.find(|place, record| {
            let Some(delivery) = record.deliveries.first() else { return false };
            let mut earlier = self
                .records
                .range(..place)
                .map(|(_, it)| it)
                .filter(|it| it.job.key == record.job.key);
            earlier.any(|it| it.first_finish().is_none_or(|finish| finish > delivery.received))
        })
    }

    pub(super) fn repeated_id(&self) -> Option<String> {
        self.find(|place, record| {
            self.records.range(..place).any(|(_, it)| it.job.id == record.job.id)
        })
    }

    fn find(&self, is_wrong: impl Fn(Place, &Observed) -> bool) -> Option<String> {
        let (place, record) = self.records.iter().find(|(place, it)| is_wrong(**place, it))?;
        Some(format!("at {place:?}: {record:?}"))
    }

    fn of(&mut self, leased: &queue::Job) -> &mut Observed {
        self.at(place(leased), Job::of(&leased.record))
    }

    fn at(&mut self, place: Place, job: Job) -> &mut Observed {
        let new = || Observed { job, deliveries: Vec::new(), settlements: Vec::new() };
        let record = self.records.entry(place).or_insert_with(new);
        assert_eq!(record.job, job, "two jobs are at {place:?}");
        record
    }
}

impl Observed {
    /// When a worker first tried to ack or reject the record.
    fn first_finish(&self) -> Option<Tick> {
        self.settlements.iter().find(|it| it.finishes).map(|it| it.asked)
    }
}

fn place(leased: &queue::Job) -> Place {
    (leased.record.partition, leased.record.offset)
}
