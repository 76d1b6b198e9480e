//! The workload that combines a queue with the features of its topic.
//!
//! Each seed draws a `recipe`: how the queue came to be, what may delete its records, its limits
//! and its priorities.
//! The `writers` then send through the queue, produce with old and future timestamps, and commit, abort
//! or hold transactions. The `operator` trims, adds partitions, redrives, forges dead letters and
//! declares short-lived queues. The `model` knows what each client has done, and `audit` compares it
//! with the cluster at the end.
//!
//! # Invariants
//!
//! - `messages_are_accounted_for`: every confirmed message was acked, is unfinished in the queue or
//!   its dead-letter queue, or is counted as dropped.
//! - `drops_have_a_cause`: a queue drops records only by a limit that its recipe has.
//! - `aborted_records_stay_hidden`: no queue delivers a record of an aborted transaction.
//! - `nothing_happens_early`: a message is not delivered before its delay, or expired before its TTL.
//!   A clock jump moves both by at most its size.
//! - `only_excess_is_evicted`: a length limit evicts nothing while few enough messages wait.
//! - `urgent_records_come_first`: the records of a lease have falling priorities.
//! - `keys_have_one_partition`: a topic with `key.hash` accepts a key in only one partition.
//! - `queues_drain`: the workers get everything, even behind a record that is set aside. Only a lease
//!   or a delay that a clock jump has prolonged may remain.

mod audit;
mod model;
mod operator;
mod recipe;
mod writers;

use std::cell::{Cell, RefCell};
use std::time::Duration;

use futures_util::future::{join, join_all, join4};
use tidelog_client::Client;
use tidelog_client::queue::{Action, Job, Outcome, Queue};
use tokio::time::sleep;

use self::model::{Model, id_of};
use self::recipe::Recipe;
use crate::dice::Dice;
use crate::torn_tail_wait::Needs;
use crate::workload::{Failure, LOOK, Stage, now};

/// The queue and its topic.
pub(crate) const MIXED: &str = "mixed";

/// The dead-letter queue and its topic.
pub(crate) const DEAD_MIXED: &str = "mixed.dlq";

/// The figure with the number of confirmed messages.
pub(crate) const ACCOUNTED: &str = "messages accounted for";

const LEASE: Duration = Duration::from_secs(1);

const WORKERS: u32 = 2;

/// The transactions need their coordinators.
const NEEDS: Needs = Needs::Everything;

/// The state that the clients of this workload share.
struct Mix<'a> {
    stage: &'a Stage,
    client: Client,
    recipe: Recipe,
    model: RefCell<Model>,
    /// Whether the workers ack everything, because the dead letters are being redriven.
    is_redriving: Cell<bool>,
    is_done: Cell<bool>,
}

impl Stage {
    /// Runs all clients of the workload, and then its checks.
    pub(crate) async fn run_combined(self) -> Result<(), Failure> {
        self.opened().await;
        let recipe = Recipe::draw(&self.plan);
        self.trace.line(format_args!("mixer {recipe:?}"));
        let mix = Mix {
            stage: &self,
            client: self.client("mixer").await,
            model: RefCell::new(Model::new(recipe.clock_error)),
            recipe,
            is_redriving: Cell::new(false),
            is_done: Cell::new(false),
        };
        mix.set_up().await?;
        let load = async {
            join4(mix.send(), mix.produce(), mix.transact(), mix.operate()).await;
            let is_drained = mix.drain().await;
            mix.is_done.set(true);
            is_drained
        };
        let workers = join_all((1..=WORKERS).map(|number| mix.work(number)));
        let (is_drained, _) = join(load, workers).await;
        if is_drained {
            mix.audit().await;
        }
        let model = mix.model.into_inner();
        self.history.lock().queues.count(ACCOUNTED, model.confirmed_count());
        model.violations.into_iter().for_each(|(name, what)| self.history.violated(name, what));
        Ok(())
    }
}

impl Mix<'_> {
    fn dice(&self, purpose: &str) -> Dice {
        Dice::new(self.stage.plan.seed, &format!("mixed {purpose}"))
    }

    fn is_loading(&self) -> bool {
        now() < self.stage.plan.end
    }

    fn note(&self, what: std::fmt::Arguments<'_>) {
        self.stage.trace.line(format_args!("mixer {what}"));
    }

    /// Works until the queue is drained. It sometimes pauses, so that records pile up.
    async fn work(&self, number: u32) {
        let name = format!("mixed-worker-{number}");
        let (queue, mut dice) = (self.stage.client(&name).await.queue(MIXED), self.dice(&name));
        while !self.is_done.get() {
            // Both workers pause in the same seconds.
            if self.is_loading() && now().as_secs() % 12 >= 8 {
                sleep(LOOK * 10).await;
                continue;
            }
            match queue.receive(dice.within(1..6) as usize, LEASE).await {
                Ok(jobs) => {
                    jobs.iter().for_each(|job| self.model.borrow_mut().delivered(&job.record));
                    let records = Vec::from_iter(jobs.iter().map(|job| &job.record));
                    self.model.borrow_mut().leased_together(&records, self.recipe.priority_max);
                    for job in jobs {
                        self.handle(&queue, &job, &mut dice).await;
                    }
                }
                Err(_) => sleep(LOOK).await,
            }
        }
    }

    async fn handle(&self, queue: &Queue, job: &Job, dice: &mut Dice) {
        let id = id_of(&job.record);
        let is_poison = self.model.borrow().is_poison(id) && !self.is_redriving.get();
        let action = match dice.within(0..100) {
            0..3 if self.is_loading() => return,
            3..8 if self.is_loading() => Action::Retry("failed".into()),
            _ if is_poison => Action::Reject("poison".into()),
            _ => Action::Ack,
        };
        let finishes = !matches!(action, Action::Retry(_));
        if action == Action::Ack {
            self.model.borrow_mut().acking(&job.record);
        }
        let outcome = queue.settle(job.receipt, action.clone()).await;
        self.note(format_args!("{id} at {}: {action:?} {outcome:?}", job.record.offset));
        if finishes && !matches!(outcome, Ok(Outcome::LeaseLost)) {
            self.model.borrow_mut().left_the_queue(id, outcome.is_ok());
        }
    }
}
