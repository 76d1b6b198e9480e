//! A standby cluster mirrors the primary one, while both have faults.
//!
//! The operator moves [`EVENTS`] to the standby cluster, by a promotion or a failover, lets the primary
//! cluster rejoin, and promotes the topic back. Producers write to both clusters all the time.
//!
//! | Invariant | What must hold |
//! |---|---|
//! | `one_record_per_offset_in_both_clusters` | All acks and reads of an offset name the same record. |
//! | `failbacks_lose_nothing` | The primary cluster ends with each acked record once, and no refused one. The standby cluster lacks exactly what the rejoin has reported, which is nothing after a promotion. |
//! | `mirrors_catch_up` | The other topics end up equal, offset by offset, and `verify` finds no difference in their other state. |
//! | `mirror_calls_come_to_an_end` | Each of the operator's steps succeeds after the healing. |

mod checks;
mod standby;
mod writers;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use tidelog_client::admin::NewTopic;
use tidelog_client::mirrors::{NewMirror, OFFSET_GAP_DEFAULT};
use tidelog_client::{Client, Offset, TopicName};
use tokio::time::{sleep, timeout};

pub(crate) use self::standby::Standby;
use crate::cluster::{GRPC_PORT, REPLICAS};
use crate::dice::Dice;
use crate::history::Place;
use crate::invariants::one_value_per_offset;
use crate::network::HostNetwork;
use crate::surroundings;
use crate::torn_tail_wait::Needs;
use crate::transactions::ACCOUNTS;
use crate::workload::{Failure, LOOK, Stage, TOPIC, now};

pub(crate) const EVENTS: &str = "events";
const PARTITIONS: u32 = 2;
const CALLS_END: &str = "mirror_calls_come_to_an_end";
/// After this time, the operator abandons a call and repeats it.
const CALL_TIMEOUT: Duration = Duration::from_secs(15);
/// How long a step may take in healthy clusters. A mirror looks for new topics every 30 s.
const STEP_WITHIN: Duration = Duration::from_secs(40);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Site {
    Primary,
    Standby,
}

struct Scenario<'a> {
    stage: &'a Stage,
    primary: Client,
    standby: Client,
    /// The record at each offset of [`EVENTS`], in either cluster.
    named: RefCell<BTreeMap<Place, String>>,
    acked: RefCell<BTreeMap<String, Site>>,
    /// The values that no read may return.
    refused: RefCell<BTreeSet<String>>,
    is_over: Cell<bool>,
}

impl Stage {
    pub(crate) async fn run_mirror(self) -> Result<(), Failure> {
        self.opened().await;
        let scenario = Scenario {
            stage: &self,
            primary: self.client("mirror-operator").await,
            standby: self.standby_client().await,
            named: RefCell::default(),
            acked: RefCell::default(),
            refused: RefCell::default(),
            is_over: Cell::default(),
        };
        let topic: TopicName = EVENTS.parse()?;
        let new = NewTopic::new(topic.clone()).partitions(PARTITIONS);
        self.create(
            &scenario.primary,
            "mirror-operator",
            new.config("segment.bytes", self.plan.segment_bytes.to_string()),
        )
        .await;
        scenario.run(topic).await;
        Ok(())
    }

    async fn standby_client(&self) -> Client {
        let name = "standby-operator";
        let bootstrap = (1..=REPLICAS).map(|id| format!("{}:{GRPC_PORT}", standby::host(id)));
        loop {
            let env =
                surroundings::of_client(self.plan.seed, HostNetwork::new(name, self.trace.clone()));
            let builder = Client::builder(bootstrap.clone()).rack(self.plan.rack_of_client(name));
            match builder.environment(env).connect().await {
                Ok(client) => return client,
                Err(_) => sleep(LOOK).await,
            }
        }
    }
}

impl Scenario<'_> {
    /// Returns `None` after a violation.
    async fn run(&self, topic: TopicName) -> Option<()> {
        let operate = async {
            let uncopied = self.move_there_and_back(&[topic]).await;
            sleep(LOOK * 40).await;
            self.is_over.set(true);
            uncopied
        };
        let (uncopied, ..) = tokio::join!(
            operate,
            self.write(Site::Primary, &self.primary),
            self.write(Site::Standby, &self.standby),
            self.transact(Site::Primary, &self.primary),
            self.transact(Site::Standby, &self.standby),
        );
        let uncopied = uncopied?;
        sleep(self.stage.plan.end.saturating_sub(now())).await;
        self.repeat("failbacks_lose_nothing", async || self.check_events(&uncopied).await).await?;
        for topic in [TOPIC].into_iter().chain(self.stage.plan.transactions.then_some(ACCOUNTS)) {
            self.repeat("mirrors_catch_up", async || self.compare(topic).await).await?;
        }
        let verify = async || {
            let found = self.standby.mirror("primary").verify_state(&[]).await?.left_out;
            finished(
                found
                    .into_iter()
                    .find(|omission| omission.is_difference)
                    .map(|omission| omission.description),
            )
        };
        self.repeat("mirrors_catch_up", verify).await?;
        Some(())
    }

    /// Returns the offsets that never reached the standby cluster.
    async fn move_there_and_back(&self, topics: &[TopicName]) -> Option<Vec<Range<Offset>>> {
        let mut dice = Dice::new(self.stage.plan.seed, "mirror-operator");
        let pause = 1_000..(self.stage.plan.heal.as_millis() as u64 / 3).max(2_000);
        let there = self.standby.mirror("primary");
        let back = self.primary.mirror("standby");
        let new = NewMirror::new([EVENTS, TOPIC, ACCOUNTS].join("|"));
        self.repeat(CALLS_END, async || Ok(there.create(new.clone()).await?)).await?;

        sleep(dice.ms(pause.clone())).await;
        let is_planned = dice.percent(50);
        let promote = async || match is_planned {
            true => finished(there.promote(topics).await?.waiting_for),
            false => finished(there.fail_over(topics, OFFSET_GAP_DEFAULT).await?.waiting_for),
        };
        self.repeat(CALLS_END, promote).await?;
        self.count(if is_planned { "promotions" } else { "failovers" }, 1);

        sleep(dice.ms(pause.clone())).await;
        let rejoin = async || {
            let mut rejoin = back.rejoin(topics).await?;
            finished(rejoin.waiting_for)?;
            let topic = rejoin.topics.pop().ok_or("no topic has rejoined")?;
            finished(topic.refusal).map(|()| topic.uncopied)
        };
        let uncopied = self.repeat(CALLS_END, rejoin).await?;
        if is_planned && !uncopied.iter().all(Range::is_empty) {
            self.stage.history.violated(
                "failbacks_lose_nothing",
                format!("a promotion has left {uncopied:?} behind"),
            );
        }

        sleep(dice.ms(pause)).await;
        self.repeat(CALLS_END, async || finished(back.promote(topics).await?.waiting_for)).await?;
        Some(uncopied)
    }

    /// Repeats a step until it succeeds, or has taken too long after the healing.
    async fn repeat<T>(
        &self,
        invariant: &'static str,
        step: impl AsyncFn() -> Result<T, Failure>,
    ) -> Option<T> {
        let begun = now();
        loop {
            let problem = match timeout(CALL_TIMEOUT, step()).await {
                Ok(Ok(result)) => return Some(result),
                Ok(Err(err)) => err.to_string(),
                Err(_) => "no response".to_owned(),
            };
            self.stage.trace.line(format_args!("mirror-operator {problem}"));
            if now() > begun.max(self.stage.well_at(Needs::Everything)) + STEP_WITHIN {
                self.stage.history.violated(invariant, problem);
                return None;
            }
            sleep(LOOK * 10).await;
        }
    }

    fn saw(&self, place: Place, value: String) {
        let outcome = one_value_per_offset::check(&mut self.named.borrow_mut(), place, value);
        self.stage.history.note("one_record_per_offset_in_both_clusters", outcome);
    }

    fn count(&self, what: &str, count: usize) {
        self.stage.history.lock().mirror.count(format!("mirror {what}"), count as u64);
    }
}

fn finished(obstacle: Option<String>) -> Result<(), Failure> {
    obstacle.map_or(Ok(()), |obstacle| Err(obstacle.into()))
}
