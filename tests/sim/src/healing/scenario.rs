//! Draws the lasting faults of a seed, and injects them.

use std::fmt;
use std::time::Duration;

use tidelog_client::Client;
use tidelog_log::sim::{Action, Fault};
use tidelog_types::sync::MutexExt;
use tokio::time::{sleep, timeout};

use super::{HOSTS, Power, World};
use crate::cluster::host;
use crate::dice::Dice;
use crate::figures::Figures;
use crate::workload::{LOOK, TOPIC};

/// One seed in this many keeps the default timers. It simulates over 20 minutes.
const DEFAULT_TIMERS_EVERY: u64 = 50;

/// How long the operator looks for a copy whose receiver it can break.
const COPY_STARTS_WITHIN: Duration = Duration::from_secs(60);

/// A fault of one broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Breakage {
    Dead,
    /// No flush completes.
    HungDisk,
    /// The disk has free bytes, but cannot create a file.
    NoInodes,
    /// Writes to the files of the main topic fail, while the rest of the disk works.
    WriteErrors,
}

/// What relieves the topic that reaches `partition.max.bytes`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Limit {
    /// Its own compaction, although the dirty ratio is too low.
    Compacted,
    /// Its own `retention.bytes`, which is less than one segment below the limit.
    Retained,
    /// An operator, who trims a few records.
    Trimmed,
    /// An operator, who raises the limit.
    Raised,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Scenario {
    pub(super) spares: u32,
    pub(super) partitions: u32,
    /// Which of the initial brokers fails, and how. Each has a replica of every partition.
    pub(super) host: Option<(u32, Breakage)>,
    /// The fault of the first broker that receives a rebuilt replica.
    pub(super) receiver: Option<Breakage>,
    /// Two brokers that cannot reach each other.
    pub(super) cut: Option<(u32, u32)>,
    pub(super) limit: Option<Limit>,
    pub(super) rebuild_after: Duration,
    pub(super) move_rate_max: u64,
    /// Whether the seed runs `displacement` instead.
    pub(super) has_default_timers: bool,
}

impl Scenario {
    /// The faults always leave a majority of each Raft group, and three brokers that work.
    pub(super) fn draw(seed: u64) -> Self {
        use Breakage::{Dead, HungDisk, NoInodes, WriteErrors};
        let mut dice = Dice::new(seed, "healing");
        let has_default_timers = seed.is_multiple_of(DEFAULT_TIMERS_EVERY);
        let breakages = [Dead, HungDisk, NoInodes, WriteErrors];
        let host = (dice.within(1..u64::from(HOSTS) + 1) as u32, dice.pick(&breakages));
        let host = dice.percent(80).then_some(host);
        let receiver = dice.pick(&breakages);
        let receiver = (host.is_some() && dice.percent(40)).then_some(receiver);
        let has_two_spares = receiver.is_some() || has_default_timers || dice.percent(40);
        let spares = 1 + u32::from(has_two_spares);
        let mut broker = |ids: std::ops::Range<u32>| {
            dice.within(u64::from(ids.start)..u64::from(ids.end)) as u32
        };
        // The two hosts that remain beside a broken one need their link.
        let cut = match host {
            Some(_) => (broker(1..HOSTS + 1), broker(HOSTS + 1..HOSTS + spares + 1)),
            None => {
                let one = broker(1..HOSTS + 1);
                (one, broker(one + 1..HOSTS + spares + 1))
            }
        };
        let cut = (host.is_none() || receiver.is_none() && dice.percent(40)).then_some(cut);
        let limit = dice.pick(&[Limit::Compacted, Limit::Retained, Limit::Trimmed, Limit::Raised]);
        Self {
            spares,
            partitions: dice.within(2..5) as u32,
            host,
            receiver,
            cut,
            limit: dice.percent(40).then_some(limit),
            rebuild_after: dice.ms(4_000..25_000),
            move_rate_max: dice.pick(&[16 << 10, 64 << 10, 0]),
            has_default_timers,
        }
    }

    fn faults(&self) -> Vec<String> {
        if self.has_default_timers {
            return vec!["Dead with default timers".to_owned()];
        }
        let faults = [
            self.host.map(|(_, breakage)| format!("{breakage:?}")),
            self.receiver.map(|breakage| format!("{breakage:?} receiver")),
            self.cut.map(|_| "cut link".to_owned()),
            self.limit.map(|limit| format!("{limit:?} size limit")),
        ];
        faults.into_iter().flatten().collect()
    }

    pub(super) fn count(&self, figures: &mut Figures) {
        self.faults().iter().for_each(|fault| figures.count(format!("lasting {fault}"), 1));
    }
}

impl fmt::Display for Scenario {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} brokers with {}", HOSTS + self.spares, self.faults().join(", "))
    }
}

impl World {
    pub(super) async fn inject_faults(&self, client: &Client) {
        self.trace.line(format_args!("scenario {:?}", self.scenario));
        sleep(Dice::new(self.plan.seed, "first fault").ms(0..3_000)).await;
        if let Some((one, other)) = self.scenario.cut {
            self.trace.line(format_args!("fault begins: a cut between {one} and {other}"));
            turmoil::hold(host(one), host(other));
            self.reality.locked().cut = Some((one, other));
        }
        let topics = client.admin().list_topics().await.unwrap_or_default();
        let orders = topics.iter().find(|topic| topic.name.as_str() == TOPIC);
        let folder = orders.expect("the topic was created").id.to_string();
        if let Some((id, breakage)) = self.scenario.host {
            self.break_broker(id, breakage, &folder);
        }
        // An unthrottled copy can finish before the operator sees it.
        if let Some(breakage) = self.scenario.receiver
            && let Ok(id) = timeout(COPY_STARTS_WITHIN, first_receiver(client)).await
        {
            self.break_broker(id, breakage, &folder);
        }
    }

    pub(super) fn break_broker(&self, id: u32, breakage: Breakage, folder: &str) {
        self.trace.line(format_args!("fault begins: {breakage:?} of broker {id}"));
        self.reality.locked().broken.insert(id, breakage);
        let machine = &self.machines[id as usize - 1];
        match breakage {
            Breakage::Dead => self.switches.locked().push((id, Power::Off)),
            Breakage::HungDisk => machine.flusher.hang(100),
            Breakage::NoInodes => machine.disk.use_up_inodes(),
            Breakage::WriteErrors => {
                let (action, path) = (Action::Write, folder.to_owned());
                machine.disk.fail(Fault { action, path, after: 0, times: u64::MAX });
            }
        }
    }
}

async fn first_receiver(client: &Client) -> u32 {
    loop {
        let status = client.admin().balancer_status().await;
        if let Some(copy) = status.ok().and_then(|status| status.copies.into_iter().next()) {
            return copy.broker.0;
        }
        sleep(LOOK).await;
    }
}
