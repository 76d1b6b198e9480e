//! The shared test fixture: a cluster of the binary under test, a topic, a load, and the audit.

use std::path::{Path, PathBuf};
use std::time::Duration;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use tempfile::TempDir;
use tidelog::audit::Ledger;
use tidelog::demo::order::Orders;
use tidelog::demo::{Error, Load, LoadSetup, connect, ledger_of, read_all};
use tidelog::local::{LocalCluster, Setup};
use tidelog_client::Client;
use tidelog_client::admin::NewTopic;
use tokio::time::{Instant, sleep};

use crate::command::BINARY;
use crate::panics;
use crate::share::{Reservation, Share};
use crate::witness::Witness;

/// A generous timeout for steps that take about a second, so that a busy machine does not fail
/// tests.
pub(crate) const WAIT_MAX: Duration = Duration::from_secs(60);
pub(crate) const POLL: Duration = Duration::from_millis(10);
pub(crate) const TOPIC: &str = "orders";
pub(crate) const PARTITIONS: u32 = 3;
pub(crate) const PRODUCERS: u32 = 2;

/// A cluster and its directory, which is kept when the test panics.
pub(crate) struct Stage {
    pub(crate) cluster: LocalCluster,
    pub(crate) rng: StdRng,
    dir: Option<TempDir>,
    loads: u32,
    _reservation: Reservation,
}

impl Stage {
    /// Three brokers, not started.
    pub(crate) async fn new() -> Self {
        Self::with(3, |_| ()).await
    }

    /// `nodes` brokers, not started, with `change` applied to their setup.
    pub(crate) async fn with(nodes: u32, change: impl FnOnce(&mut Setup)) -> Self {
        let reservation = Share::Third.reserve().await;
        let seed = match std::env::var("TIDELOG_E2E_SEED") {
            Ok(seed) => seed.parse().expect("TIDELOG_E2E_SEED is a number"),
            Err(_) => rand::random(),
        };
        println!("seed {seed}: replay with TIDELOG_E2E_SEED={seed}");
        let dir = tempfile::Builder::new().prefix("tidelog-e2e-").tempdir().unwrap();
        let mut setup = Setup::new(dir.path(), nodes).unwrap();
        setup.binary = std::env::var_os("TIDELOG_E2E_BROKER").unwrap_or(BINARY.into()).into();
        change(&mut setup);
        let cluster = LocalCluster::create(&setup).unwrap();
        let rng = StdRng::seed_from_u64(seed);
        Self { cluster, rng, dir: Some(dir), loads: 0, _reservation: reservation }
    }

    /// Three brokers up and ready, with the topic and a leader for each partition.
    pub(crate) async fn ready() -> Self {
        let mut stage = Self::new().await;
        stage.start_all().await;
        stage.create_topic().await;
        stage
    }

    /// Like [`Stage::ready`], but no other cluster runs at the same time. For measurements.
    pub(crate) async fn alone() -> Self {
        let _machine = Share::Whole.reserve().await;
        Self::ready().await
    }

    pub(crate) fn dir(&self) -> &Path {
        self.dir.as_ref().unwrap().path()
    }

    /// Starts all stopped brokers and waits until every broker is ready.
    pub(crate) async fn start_all(&mut self) {
        self.cluster.start_all().unwrap();
        self.cluster.ready(WAIT_MAX).await.unwrap();
    }

    /// Adds a new broker to the cluster, without starting any that are down.
    pub(crate) async fn join(&mut self) -> u32 {
        let id = self.cluster.join().unwrap();
        let new = self.cluster.broker_mut(id);
        new.start().unwrap();
        new.ready(WAIT_MAX).await.unwrap();
        id
    }

    pub(crate) async fn client(&self) -> Client {
        connect(&self.cluster.bootstrap(), "e2e").await.unwrap()
    }

    pub(crate) async fn create_topic(&self) {
        let client = self.client().await;
        let topic = NewTopic::new(TOPIC.parse().unwrap()).partitions(PARTITIONS);
        for (_, created) in client.admin().create_topics([topic]).await.unwrap() {
            created.unwrap();
        }
        for partition in 0..PARTITIONS {
            leader(&client, partition).await;
        }
    }

    /// Starts producers that run until [`Load::finish`]. To avoid saturating the machine, they
    /// either send slowly with many records in flight, or quickly with few.
    pub(crate) async fn load(&mut self) -> (Load, PathBuf) {
        let paces = [(1_000, Duration::from_millis(1)), (40, Duration::ZERO)];
        let pace = *paces.choose(&mut self.rng).unwrap();
        self.load_at(pace).await
    }

    /// Starts producers with the given in-flight limit and pause after each send.
    pub(crate) async fn load_at(
        &mut self,
        (in_flight_max, pause): (usize, Duration),
    ) -> (Load, PathBuf) {
        self.loads += 1;
        let dir = self.dir().join(format!("load-{}", self.loads));
        std::fs::create_dir(&dir).unwrap();
        let setup = LoadSetup {
            bootstrap: self.cluster.bootstrap(),
            topic: TOPIC.to_owned(),
            partitions: PARTITIONS,
            producers: PRODUCERS,
            records: None,
            in_flight_max,
            pause,
            seed: self.rng.random(),
            dir: dir.clone(),
        };
        (Load::start(setup).await.unwrap(), dir)
    }

    /// Stops a load and checks the whole topic against its acks. No other load may have used the
    /// topic.
    pub(crate) async fn audit(&mut self, load: Load, acks: &Path) {
        self.finish(load).await;
        self.audit_acks(acks).await;
    }

    /// Like [`Stage::audit`], but also checks the records that `witness` read. Returns the number
    /// of acks.
    pub(crate) async fn audit_with(&mut self, load: Load, acks: &Path, witness: Witness) -> u64 {
        self.finish(load).await;
        self.compare(acks, Some(witness)).await
    }

    pub(crate) async fn finish(&self, load: Load) {
        let tide = std::sync::Arc::clone(load.stats());
        within("every ack is there", load.finish()).await.unwrap();
        assert_eq!((tide.failed(), tide.failures()), (0, Vec::new()), "a send failed for good");
    }

    /// Checks the whole topic against the acks of a finished load.
    pub(crate) async fn audit_acks(&self, acks: &Path) {
        self.compare(acks, None).await;
    }

    async fn compare(&self, acks: &Path, witness: Option<Witness>) -> u64 {
        let (mut ledger, orders) = self.ledger(acks).await;
        if let Some(witness) = witness {
            ledger.sightings = witness.testimony(&ledger.reads).await;
            let seen = ledger.sightings.iter().map(Vec::len).sum::<usize>();
            println!("a consumer saw {seen} records");
        }
        let verdict = ledger.check(|id| orders.expected(id));
        println!("{verdict}\nfigure records audited: {}", verdict.acked);
        assert!(verdict.holds() && verdict.acked > 0, "{verdict}");
        verdict.acked
    }

    /// Returns the acks of a finished load together with the topic's current contents.
    pub(crate) async fn ledger(&self, acks: &Path) -> (Ledger, Orders) {
        let client = self.client().await;
        let (mut ledger, orders) = ledger_of(acks, PRODUCERS).unwrap();
        let read = read_all(&client, TOPIC, |_| ());
        ledger.reads = within("the topic is read", read).await.unwrap();
        (ledger, orders)
    }
}

impl Drop for Stage {
    fn drop(&mut self) {
        let panic = panics::first_in(self.dir());
        if (std::thread::panicking() || panic.is_some())
            && let Some(dir) = self.dir.take()
        {
            println!("kept: {}", dir.keep().display());
        }
        assert_eq!(panic, None, "a broker panicked");
    }
}

/// Awaits `work`, and panics with `what` after [`WAIT_MAX`].
pub(crate) async fn within<T>(what: &str, work: impl Future<Output = T>) -> T {
    match tokio::time::timeout(WAIT_MAX, work).await {
        Ok(done) => done,
        Err(_) => panic!("not within {WAIT_MAX:?}: {what}"),
    }
}

/// Polls until `holds` returns true, and panics with `what` after [`WAIT_MAX`].
pub(crate) async fn until(what: &str, holds: impl AsyncFnMut() -> bool) {
    until_within(WAIT_MAX, what, holds).await;
}

/// Like [`until`], for a condition that takes much CPU time to reach.
pub(crate) async fn until_within(
    limit: Duration,
    what: &str,
    mut holds: impl AsyncFnMut() -> bool,
) {
    let deadline = Instant::now() + limit;
    while !holds().await {
        assert!(Instant::now() < deadline, "not within {limit:?}: {what}");
        sleep(POLL).await;
    }
}

/// Waits until a partition of the topic has a leader, and returns it.
pub(crate) async fn leader(client: &Client, partition: u32) -> u32 {
    let deadline = Instant::now() + WAIT_MAX;
    loop {
        match leader_now(client, partition).await {
            Ok(Some(leader)) => return leader,
            seen => assert!(Instant::now() < deadline, "partition {partition} has {seen:?}"),
        }
        sleep(POLL).await;
    }
}

async fn leader_now(client: &Client, partition: u32) -> Result<Option<u32>, Error> {
    tidelog::demo::leader_now(client, TOPIC, partition).await
}

/// Waits for `more` further acks on every partition.
pub(crate) async fn acks_go_on(load: &Load, more: u64) {
    let tide = load.stats();
    let goals: Vec<u64> = (0..PARTITIONS).map(|p| tide.acked_of(p) + more).collect();
    let reached = tide.until(|tide| (0..).zip(&goals).all(|(p, goal)| tide.acked_of(p) >= *goal));
    within("acks of every partition go on", reached).await;
}

/// The number of rounds for a randomized test: `TIDELOG_E2E_ROUNDS`, or else `default`.
pub(crate) fn rounds(default: u32) -> u32 {
    let rounds = std::env::var("TIDELOG_E2E_ROUNDS").ok();
    rounds.map_or(default, |rounds| rounds.parse().expect("TIDELOG_E2E_ROUNDS is a number"))
}
