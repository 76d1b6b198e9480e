//! The Rust client under a difficult application (`--only-application`).
//!
//! The brokers are healthy. A producer writes numbered records, and a reader follows them. One kind of
//! service processes them, and is deployed 20 times meanwhile: a new instance starts, and then the old
//! one stops. Handlers are slow on a hot key, fail on another, panic, or forget records. The links are
//! long or slow, and in some seeds they are cut.
//!
//! | Invariant | Meaning |
//! |---|---|
//! | `flush_means_written` | a flush succeeds only if the log has all its records |
//! | `readers_skip_nothing` | the reader delivers the log, in order |
//! | `groups_skip_nothing` | each record below a committed offset was finished or dead-lettered |
//! | `clean_deployments_repeat_nothing` | without cuts and forgotten records, none is finished twice |
//! | `outputs_stand_once` | views and transactions apply each record once, whatever happens |
//! | `ownership_expires` | a member that is cut off starts no work after its session timeout |
//! | `failures_are_reported` | each failure reaches a return value or an event |
//! | `calls_end_in_time` | no call hangs past its timeout, and the service catches up |
//!
//! Simulated time stands still while code runs, so a handler that computes without yielding is tested
//! in real time, in `crates/testing`.

mod checks;
mod ledger;
mod link;
mod scenario;
mod services;
mod writer;

use std::sync::Arc;
use std::time::Duration;

use tidelog_client::admin::NewTopic;
use tidelog_client::queue::NewQueue;
use tidelog_client::{BoxError, Client, Position};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use self::ledger::Ledger;
use self::link::Link;
use self::scenario::{Scenario, Service};
use crate::cluster::{self, CLIENTS, GRPC_PORT, Machine, Storms};
use crate::dice::Dice;
use crate::history::Shared;
use crate::network::HostNetwork;
use crate::plan::Plan;
use crate::simulation::{Report, Verdict, new_sim};
use crate::surroundings;
use crate::tiering::SimStore;
use crate::trace::Trace;

/// The counter of the records that the service has finished.
const FINISHED: &str = "records finished by the application";

const TOPIC: &str = "orders";
const OUTPUT: &str = "invoices";
const DEAD_LETTERS: &str = "orders.dlq";
const GROUP: &str = "billing";
const DEPLOYMENTS: u32 = 20;
const SESSION: Duration = Duration::from_secs(10);
/// The limit on a graceful stop: the stop timeout, the last transaction, and closing the consumer.
const STOP_WITHIN: Duration = Duration::from_secs(30 + 30 + 90);
const RUN_MAX: Duration = Duration::from_secs(3_600);

/// What all parts of the application share.
struct World {
    plan: Plan,
    scenario: Scenario,
    ledger: Ledger,
    trace: Trace,
}

/// A running instance of the service.
struct Instance {
    link: Link,
    stop: oneshot::Sender<()>,
    task: JoinHandle<Result<(), BoxError>>,
}

/// Runs the scenario of the plan's seed.
pub(crate) fn run(plan: &Plan, trace: &Trace, history: &Shared) -> Verdict {
    let mut sim = new_sim(plan, RUN_MAX);
    let store = SimStore::new(plan, history, trace);
    let _machines = Machine::all(plan, &mut sim, &Storms::default(), &store, trace);
    let (scenario, ledger) = (Scenario::draw(plan.seed), Ledger::new(history.clone()));
    let world = Arc::new(World { plan: plan.clone(), scenario, ledger, trace: trace.clone() });
    let operator = Arc::clone(&world);
    sim.client(CLIENTS, async move { operator.operate().await.map_err(|err| err as _) });
    if let Err(err) = sim.run() {
        history.violated("calls_end_in_time", err.to_string());
    }
    let report = Report::of_scenario(
        scenario.to_string(),
        world.ledger.figures(&scenario),
        (FINISHED, 30),
        sim.elapsed(),
    );
    Verdict { violations: history.lock().violations.clone(), report }
}

impl World {
    async fn operate(self: Arc<Self>) -> Result<(), BoxError> {
        let client = self.connect("operator", &self.link("operator").direct()).await?;
        self.create_topics(&client).await?;
        let reading = tokio::spawn(Arc::clone(&self).read());
        let writing = tokio::spawn(Arc::clone(&self).write());
        let mut dice = Dice::new(self.plan.seed, "deployments");
        let mut old = self.start(0).await?;
        for number in 1..=DEPLOYMENTS {
            sleep(dice.ms(100..1_500)).await;
            if self.scenario.cuts && dice.percent(15) {
                old.link.cut_for(dice.pick(&[1, 6, 25].map(Duration::from_secs)));
                sleep(dice.ms(0..26_000)).await;
            }
            let new = self.start(number).await?;
            sleep(dice.ms(0..1_500) + self.scenario.round_trip * 4).await;
            self.stop(std::mem::replace(&mut old, new)).await;
            self.check_commits(&client).await?;
        }
        self.ledger.end_writing();
        writing.await??;
        self.check_outcome(&client, old).await?;
        reading.abort();
        Ok(())
    }

    async fn create_topics(&self, client: &Client) -> Result<(), BoxError> {
        for (name, partitions) in
            [(TOPIC, self.scenario.partitions), (OUTPUT, 1), (DEAD_LETTERS, 1)]
        {
            client
                .admin()
                .ensure_topic(NewTopic::new(name.parse()?).partitions(partitions))
                .await?;
        }
        if self.scenario.service == Service::Worker {
            let backoff = Duration::from_millis(50);
            let queue = NewQueue::new()
                .topic(TOPIC)
                .start(Position::Earliest)
                .backoff_min(backoff)
                .backoff_max(backoff);
            client.queue(GROUP).create(queue.lease(SESSION)).await?;
        }
        Ok(())
    }

    fn link(&self, name: &str) -> Link {
        Link::new(HostNetwork::new(name, self.trace.clone()), &self.scenario)
    }

    /// Connects, and records the client's events.
    async fn connect(self: &Arc<Self>, name: &str, link: &Link) -> Result<Client, BoxError> {
        let network = HostNetwork::new(name, self.trace.clone());
        let mut environment =
            surroundings::of_client(Dice::new(self.plan.seed, name).roll(), network);
        environment.connector = Arc::new(link.clone());
        let builder =
            Client::builder(cluster::bootstrap(&self.plan, &Default::default(), GRPC_PORT));
        let client = builder.environment(environment).connect_timeout(RUN_MAX).connect().await?;
        let (world, name, mut events) =
            (Arc::clone(self), name.to_owned(), client.monitor().events());
        tokio::spawn(async move {
            while let Some(event) = events.recv().await {
                world.ledger.note_event(&name, event.kind);
            }
        });
        Ok(client)
    }

    async fn start(self: &Arc<Self>, number: u32) -> Result<Instance, BoxError> {
        let name = format!("instance-{number}");
        let link = self.link(&name);
        let client = self.connect(&name, &link).await?;
        let (stop, stopped) = oneshot::channel();
        self.trace.line(format_args!("{name} starts"));
        let process = services::Process { world: Arc::clone(self), link: link.clone(), name };
        Ok(Instance { link, stop, task: tokio::spawn(process.run(client, stopped)) })
    }

    async fn stop(&self, Instance { link, stop, task }: Instance) {
        self.trace.line(format_args!("an instance stops"));
        drop(stop);
        match timeout(STOP_WITHIN, task).await {
            Ok(Ok(Ok(()))) => {}
            Ok(Ok(Err(err))) if link.was_cut() => {
                self.trace.line(format_args!("the stop has failed: {err}"))
            }
            Ok(ended) => self
                .ledger
                .violated("calls_end_in_time", format!("a clean stop ended with {ended:?}")),
            Err(_) => self.ledger.violated("calls_end_in_time", "a stop hangs".to_owned()),
        }
    }
}
