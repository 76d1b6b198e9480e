//! What a seed does to the client.

use std::fmt;
use std::time::Duration;

use crate::dice::Dice;

/// The part of the client that the service is built on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Service {
    /// Receives a batch, stores it, and marks it.
    BatchSink,
    /// Spawns a task for each partition's stream.
    Streams,
    Runner,
    BatchRunner,
    View,
    ExactlyOnce,
    /// Commits each batch in a transaction of its own.
    Transactions,
    Worker,
}

const SERVICES: [Service; 8] = [
    Service::BatchSink,
    Service::Streams,
    Service::Runner,
    Service::BatchRunner,
    Service::View,
    Service::ExactlyOnce,
    Service::Transactions,
    Service::Worker,
];

/// What a handler does with a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fate {
    Succeeds,
    Fails,
    Panics,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Scenario {
    pub(super) service: Service,
    pub(super) partitions: u32,
    pub(super) round_trip: Duration,
    /// The rate of each client's link, in each direction.
    pub(super) bytes_per_second: Option<u64>,
    /// Whether links are cut.
    pub(super) cuts: bool,
    /// Whether a loop drops some records without a mark.
    pub(super) forgets: bool,
    fails: bool,
    panics: bool,
}

impl Scenario {
    /// Consecutive seeds cover all services.
    pub(super) fn draw(seed: u64) -> Self {
        let (mut dice, service) =
            (Dice::new(seed, "application"), SERVICES[seed as usize % SERVICES.len()]);
        let is_loop = matches!(service, Service::BatchSink | Service::Streams);
        let has_handler = !is_loop && service != Service::Transactions;
        Self {
            service,
            partitions: dice.within(1..5) as u32,
            round_trip: dice.pick(&[0, 0, 40, 300, 900].map(Duration::from_millis)),
            bytes_per_second: dice.percent(20).then_some(64 << 10),
            cuts: dice.percent(30),
            forgets: dice.percent(25) && is_loop,
            // A view retries a failure forever.
            fails: dice.percent(50) && has_handler && service != Service::View,
            panics: dice.percent(50) && has_handler,
        }
    }

    /// Whether no record may be finished twice.
    pub(super) const fn is_clean(&self) -> bool {
        !self.cuts && !self.forgets
    }

    pub(super) fn key(id: u64) -> String {
        match id % 50 {
            7 => "failing".to_owned(),
            _ if id.is_multiple_of(5) => "hot".to_owned(),
            other => format!("key-{other}"),
        }
    }

    pub(super) const fn fate(&self, id: u64) -> Fate {
        match id {
            _ if self.fails && id % 50 == 7 => Fate::Fails,
            _ if self.panics && id % 97 == 13 => Fate::Panics,
            _ => Fate::Succeeds,
        }
    }

    /// How long a handler takes. The hot key can barely keep up.
    pub(super) const fn duration(id: u64) -> Duration {
        Duration::from_millis(if id.is_multiple_of(5) { 200 } else { 2 })
    }
}

impl fmt::Display for Scenario {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{:?}, {} partitions, round trip {:?}",
            self.service, self.partitions, self.round_trip
        )?;
        let traits = [
            (self.bytes_per_second.is_some(), "slow link"),
            (self.cuts, "cuts"),
            (self.forgets, "forgets"),
            (self.fails, "fails"),
            (self.panics, "panics"),
        ];
        traits.iter().filter(|(has, _)| *has).try_for_each(|(_, name)| write!(f, ", {name}"))
    }
}
