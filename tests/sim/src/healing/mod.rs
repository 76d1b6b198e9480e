//! Faults that stay until the end (`--only-healing`).
//!
//! Three brokers host the partitions, and one or two spare brokers are empty. A `writer` writes to
//! every partition. The faults of the `scenario` then begin, and are never healed. The real state is
//! read from the disks and from the acks (`reality`), never from the brokers.
//!
//! | Invariant | Meaning |
//! |---|---|
//! | `healing_finishes` | each partition regains its replicas and takes writes in bounded time (P26) |
//! | `reports_are_true` | every broker's health and metrics agree with a stable real state (P26) |
//! | `healthy_brokers_keep_replicas` | no replica is rebuilt that its broker can still serve |
//! | `rebuilds_come_first` | with default timers, no optional copy runs beside a rebuild |
//! | `acked_records_survive` | every acked record can be read at the end |

mod displacement;
mod progress;
mod reality;
mod scenario;
mod truth;
mod writer;

use std::sync::{Arc, Mutex};
use std::time::Duration;

use tidelog_client::admin::{HealthStatus, NewTopic};
use tidelog_client::{BoxError, Client};
use tidelog_types::sync::MutexExt;
use tokio::time::sleep;

use self::reality::Reality;
use self::scenario::{Limit, Scenario};
use crate::cluster::{self, CLIENTS, GRPC_PORT, Machine, Storms};
use crate::dice::Dice;
use crate::figures::Figures;
use crate::history::Shared;
use crate::network::HostNetwork;
use crate::plan::Plan;
use crate::simulation::{Report, Verdict, new_sim};
use crate::surroundings;
use crate::tiering::SimStore;
use crate::trace::Trace;
use crate::workload::{LOOK, TOPIC};

/// The brokers that host the partitions at first have the ids up to this.
const HOSTS: u32 = 3;

/// The topic with `partition.max.bytes`, and that limit.
const CAPPED: &str = "capped";
const CAPPED_BYTES: u64 = 256 << 10;

const RUN_MAX: Duration = Duration::from_secs(3_600);

/// What the operator, the writer and the checks share.
struct World {
    plan: Plan,
    scenario: Scenario,
    machines: Vec<Machine>,
    reality: Mutex<Reality>,
    /// The brokers to start or to kill, which is possible only between two steps.
    switches: Mutex<Vec<(u32, Power)>>,
    figures: Mutex<Figures>,
    history: Shared,
    trace: Trace,
}

#[derive(Clone, Copy, Debug)]
enum Power {
    On,
    Off,
}

/// Runs the scenario of the plan's seed.
pub(crate) fn run(plan: &Plan, trace: &Trace, history: &Shared) -> Verdict {
    let mut sim = new_sim(plan, RUN_MAX);
    let store = SimStore::new(plan, history, trace);
    let mut machines = Machine::all(plan, &mut sim, &Storms::default(), &store, trace);
    let world = Arc::new(World {
        plan: plan.clone(),
        scenario: Scenario::draw(plan.seed),
        machines: machines.clone(),
        reality: Mutex::default(),
        switches: Mutex::default(),
        figures: Mutex::default(),
        history: history.clone(),
        trace: trace.clone(),
    });
    let operator = Arc::clone(&world);
    sim.client(CLIENTS, async move { operator.operate().await.map_err(|err| err as _) });
    loop {
        for (id, power) in std::mem::take(&mut *world.switches.locked()) {
            match power {
                Power::On => machines[id as usize - 1].set_up(&mut sim),
                Power::Off => machines[id as usize - 1].take_away(&mut sim),
            }
        }
        match sim.step() {
            Ok(false) => {}
            Ok(true) => break,
            Err(err) => break history.violated("clients_come_to_an_end", err.to_string()),
        }
    }
    let mut figures = world.figures.locked().clone();
    world.scenario.count(&mut figures);
    let report = Report::of_scenario(
        world.scenario.to_string(),
        figures,
        (progress::CHECKS, 20),
        sim.elapsed(),
    );
    Verdict { violations: history.lock().violations.clone(), report }
}

impl World {
    async fn operate(self: Arc<Self>) -> Result<(), BoxError> {
        let client = self.connect("operator", None).await?;
        self.wait_until_healthy(&client, HOSTS).await;
        if self.scenario.has_default_timers {
            return self.check_displacement(&client).await;
        }
        self.create_topics(&client).await?;
        self.write_ballast(&client).await?;
        self.add_spares(&client).await;
        let Scenario { rebuild_after, move_rate_max, .. } = self.scenario;
        self.change_setting(&client, "balancer.stable_for", "1h".to_owned()).await;
        self.change_setting(&client, "replicas.move_rate_max", move_rate_max.to_string()).await;
        let rebuild_after = format!("{}ms", rebuild_after.as_millis());
        self.change_setting(&client, "replicas.rebuild_after", rebuild_after).await;
        let writing = tokio::spawn(Arc::clone(&self).write());
        let comparing = tokio::spawn(Arc::clone(&self).compare_reports());
        self.inject_faults(&client).await;
        self.check_progress(&client).await?;
        writing.abort();
        comparing.abort();
        self.check_acked_records(&client).await
    }

    async fn create_topics(&self, client: &Client) -> Result<(), BoxError> {
        let orders = NewTopic::new(TOPIC.parse()?).partitions(self.scenario.partitions);
        self.create(client, orders.config("segment.bytes", "16384")).await?;
        let Some(limit) = self.scenario.limit else { return Ok(()) };
        let capped = NewTopic::new(CAPPED.parse()?);
        let capped = capped.config("partition.max.bytes", CAPPED_BYTES.to_string());
        let capped = match limit {
            Limit::Compacted => capped
                .config("cleanup.policy", "compact")
                .config("min.cleanable.dirty.ratio", "0.9"),
            Limit::Retained => {
                capped.config("retention.bytes", (CAPPED_BYTES / 10 * 9).to_string())
            }
            Limit::Trimmed | Limit::Raised => capped,
        };
        self.create(client, capped).await
    }

    async fn create(&self, client: &Client, new: NewTopic) -> Result<(), BoxError> {
        client.admin().ensure_topic(new).await?;
        Ok(())
    }

    async fn add_spares(&self, client: &Client) {
        let spares = self.plan.ids().skip(HOSTS as usize);
        self.switches.locked().extend(spares.map(|id| (id, Power::On)));
        self.wait_until_healthy(client, self.plan.machines()).await;
        // Two spares become voters of the metadata, which then survives two faults.
        sleep(Duration::from_secs(3)).await;
    }

    async fn wait_until_healthy(&self, client: &Client, brokers: u32) {
        let alive = format!("{brokers} of {brokers} brokers");
        while !client.admin().health().await.is_ok_and(|health| {
            health.status == HealthStatus::Healthy && health.summary.contains(&alive)
        }) {
            sleep(LOOK).await;
        }
    }

    async fn change_setting(&self, client: &Client, key: &str, value: String) {
        let change = || [(key.to_owned(), Some(value.clone()))];
        while let Err(err) = client.admin().alter_cluster_settings(change()).await {
            self.trace.line(format_args!("{key} not changed: {err}"));
            sleep(LOOK).await;
        }
    }

    /// Connects to all brokers, or to `only` one.
    async fn connect(&self, name: &str, only: Option<u32>) -> Result<Client, BoxError> {
        let network = HostNetwork::new(name, self.trace.clone());
        let seed = Dice::new(self.plan.seed, name).roll();
        let mut environment = surroundings::of_client(seed, network.clone());
        let mut bootstrap = cluster::bootstrap(&self.plan, &Default::default(), GRPC_PORT);
        if let Some(id) = only {
            let address = format!("{}:{GRPC_PORT}", cluster::host(id));
            bootstrap = vec![address.clone()];
            environment.connector = Arc::new(truth::OneBroker { network, address });
        }
        let builder = Client::builder(bootstrap).environment(environment);
        Ok(builder.connect_timeout(RUN_MAX).connect().await?)
    }
}

/// How many spare brokers the scenario of `seed` has.
pub(crate) fn spares(seed: u64) -> u32 {
    Scenario::draw(seed).spares
}
