//! After the main checks, the whole cluster is lost. A new one restores it while its own brokers are
//! killed and the store has faults.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use tidelog_client::remote::ClusterRestore;
use tidelog_client::{Client, Position, Until};
use turmoil::Sim;

use super::settled_topics;
use crate::cluster::{self, GRPC_PORT, Machine, REPLICAS, Storms};
use crate::dice::{Dice, mix};
use crate::history::Place;
use crate::network::HostNetwork;
use crate::plan::Plan;
use crate::recovering::{WorstDay, until_all_ended};
use crate::simulation::go_on;
use crate::surroundings;
use crate::viewing::VIEW;
use crate::workload::{Failure, Stage};

const EXACT: &str = "restores_are_exact";
const KILLS: usize = 3;

/// The values of each topic, by their places.
type Contents = BTreeMap<(&'static str, Place), Bytes>;

pub(crate) fn loses_cluster(plan: &Plan) -> bool {
    plan.tiering && WorstDay::of(plan).is_none() && Dice::new(plan.seed, "disaster").percent(70)
}

pub(crate) fn lose_cluster(
    sim: &mut Sim<'_>,
    machines: &mut [Machine],
    stage: &Stage,
) -> Result<(), String> {
    let before = Rc::default();
    sim.client("witness", stage.clone().take_stock(Rc::clone(&before)));
    until_all_ended(sim)?;
    machines.iter_mut().for_each(|machine| machine.take_away(sim));

    let plan = Plan {
        seed: mix(!stage.plan.seed),
        brokers: REPLICAS,
        roster: None,
        ..Plan::clone(&stage.plan)
    };
    let machine = |id| {
        Machine::new(
            &plan,
            host(id),
            cluster::config(id, &plan, host),
            sim,
            Storms::default(),
            &stage.store,
            &stage.trace,
        )
    };
    let mut machines = Vec::from_iter(plan.ids().map(machine));
    sim.client("restorer", stage.clone().restore(before.take()));
    let mut dice = Dice::new(plan.seed, "restore");
    go_on(sim, dice.ms(1_000..2_500))?;
    stage.store.add_faults(sim.elapsed()..sim.elapsed() + Duration::from_secs(2), REPLICAS);
    for _ in 0..KILLS {
        go_on(sim, dice.ms(100..1_500))?;
        machines[dice.within(0..REPLICAS.into()) as usize].restart(sim);
    }
    until_all_ended(sim)
}

fn host(id: u32) -> String {
    format!("restored-{id}")
}

impl Stage {
    async fn take_stock(self, contents: Rc<RefCell<Contents>>) -> Result<(), Failure> {
        let client = self.client("witness").await;
        let read = async || {
            self.check_uploaded(&client.remote()).await?;
            self.contents(&client).await
        };
        let found = self.until_ok("archives_catch_up", read).await;
        contents.replace(found.unwrap_or_default());
        Ok(())
    }

    async fn restore(self, before: Contents) -> Result<(), Failure> {
        let start = async || {
            let env = surroundings::of_client(
                self.plan.seed,
                HostNetwork::new("restorer", self.trace.clone()),
            );
            let client =
                Client::builder((1..=REPLICAS).map(|id| format!("{}:{GRPC_PORT}", host(id))))
                    .environment(env)
                    .connect()
                    .await?;
            client.remote().restore_cluster(&ClusterRestore::default()).await?;
            Ok(client)
        };
        let Some(client) = self.until_ok(EXACT, start).await else { return Ok(()) };
        // Read at once: no reader may see a topic that is partly restored.
        let Some(after) = self.until_ok(EXACT, async || self.contents(&client).await).await else {
            return Ok(());
        };
        if let Some(place) =
            before.keys().chain(after.keys()).find(|place| before.get(place) != after.get(place))
        {
            self.history.violated(
                EXACT,
                format!("{place:?} was {:?}, and is {:?}", before.get(place), after.get(place)),
            );
        }
        self.history.lock().tiering.count("records restored", after.len() as u64);
        Ok(())
    }

    /// The committed records. Of a compacted topic, only the last of each key counts.
    async fn contents(&self, client: &Client) -> Result<Contents, Failure> {
        let mut contents = Contents::new();
        for topic in settled_topics(&self.plan) {
            let mut reader =
                client.reader().topic(topic, Position::Earliest).until(Until::End).build().await?;
            let mut latest = BTreeMap::new();
            while let Some(record) = reader.recv().await? {
                let place = (topic, (record.partition, record.offset));
                if let Some(old) =
                    latest.insert((record.partition, record.key), place).filter(|_| topic == VIEW)
                {
                    contents.remove(&old);
                }
                contents.extend(record.value.map(|value| (place, value)));
            }
        }
        Ok(contents)
    }
}
