//! The queue workload (P17).
//!
//! A sender adds jobs to [`JOBS`], some of them delayed and some poison. Workers lease the jobs, and
//! ack, retry, release, reject or abandon them, sometimes after the lease has ended. After the load, the
//! workers finish the queue, and the dead letters are redriven and acked.
//!
//! # Invariants
//!
//! - `queues_drain`: after the load, the queue and its dead-letter queue become empty, unless a
//!   clock has jumped.
//! - `jobs_are_finished`: a worker has acked or rejected every confirmed job.
//! - `finished_jobs_stay_finished`: a job is not delivered after its ack or rejection was applied.
//! - `one_live_lease`: a lease has no effect once the job has been leased again.
//! - `keys_stay_in_order`: an ordered queue delivers no job before the earlier ones of its key.
//! - `dead_letters_are_exact`: exactly the poison jobs reach the dead-letter queue, and return from it.
//! - `ids_are_written_once`: a job that is sent again within the window has one offset, although
//!   the index fails at random.

mod ledger;
mod worker;

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::{join, join_all};
use tidelog_client::queue::{Message, NewQueue, Queue};
use tidelog_client::{Client, Position, TopicName, Until};
use tokio::time::sleep;

use self::ledger::{Job, Ledger};
use crate::dice::Dice;
use crate::faults::Kind;
use crate::torn_tail_wait::Needs;
use crate::workload::{Failure, LOOK, Stage, now};

/// The queue and its topic.
pub(crate) const JOBS: &str = "jobs";

/// The dead-letter queue and its topic.
pub(crate) const DEAD_JOBS: &str = "jobs.dlq";

/// The lease time. It is shorter than many faults.
const LEASE: Duration = Duration::from_secs(1);

const WORKERS: u32 = 3;

const NEEDS: Needs = Needs::Topics(&[JOBS, DEAD_JOBS]);

/// The state that the clients of this workload share.
struct Workshop<'a> {
    stage: &'a Stage,
    ledger: RefCell<Ledger>,
    phase: Cell<Phase>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// Workers reject poison jobs.
    Working,
    /// Workers ack the poison jobs that return from the dead-letter queue.
    Redriving,
    Done,
}

impl Stage {
    /// Runs the sender and the workers, and then the final checks.
    pub(crate) async fn run_queues(self) -> Result<(), Failure> {
        self.opened().await;
        let client = self.client("foreman").await;
        let mut dice = Dice::new(self.plan.seed, "jobs");
        let (is_ordered, is_trimmed) = (dice.percent(50), dice.percent(50));
        self.create_jobs(&client, is_ordered, is_trimmed).await?;
        let shop =
            Workshop { stage: &self, ledger: RefCell::default(), phase: Cell::new(Phase::Working) };
        // Timers follow the leader's clock. A jump can prolong a lease by hours, or end the
        // deduplication window.
        let jumps = self.plan.faults.iter().any(|fault| fault.kind == Kind::ClockJump);
        let keeps_ids = !is_trimmed && !jumps;
        let foreman = async {
            shop.send(&client.queue(JOBS), keeps_ids, &mut dice).await;
            let is_drained = !jumps && shop.finish(&client).await;
            shop.phase.set(Phase::Done);
            is_drained
        };
        let (is_drained, _) = join(foreman, join_all((1..=WORKERS).map(|it| shop.work(it)))).await;
        let ledger = shop.ledger.into_inner();
        let checks = [
            ("jobs_are_finished", is_drained.then(|| ledger.unfinished_job()).flatten()),
            ("finished_jobs_stay_finished", ledger.delivery_after_finish()),
            ("one_live_lease", ledger.stale_lease()),
            ("keys_stay_in_order", is_ordered.then(|| ledger.overtaken_job()).flatten()),
            ("ids_are_written_once", keeps_ids.then(|| ledger.repeated_id()).flatten()),
        ];
        for (invariant, found) in checks {
            found.into_iter().for_each(|what| self.history.violated(invariant, what));
        }
        self.history.lock().queues.count("jobs finished", ledger.finished_count() as u64);
        Ok(())
    }

    async fn create_jobs(
        &self,
        client: &Client,
        is_ordered: bool,
        is_trimmed: bool,
    ) -> Result<(), Failure> {
        let new = NewQueue::new().partitions(2).replication_factor(self.plan.replicas);
        let new = new.ordered(is_ordered).lease(LEASE).delivery_limit(0);
        // Retention spares the window, so a trimmed queue gets a short one.
        let window = Duration::from_secs(if is_trimmed { 5 } else { 3_600 });
        let new = new.backoff_min(LOOK).backoff_max(LEASE).dedup_window(window);
        while let Err(err) = client.queue(JOBS).create(new.clone()).await {
            self.trace.line(format_args!("foreman not created: {err}"));
            sleep(LOOK).await;
        }
        // Small segments and retention put the queue's state into snapshots.
        let topic: TopicName = JOBS.parse()?;
        let small = ["segment.bytes", "retention.bytes"]
            .map(|key| (key.to_owned(), Some("4096".to_owned())));
        while is_trimmed && client.admin().alter_configs(&topic, small.clone()).await.is_err() {
            sleep(LOOK).await;
        }
        Ok(())
    }
}

impl Workshop<'_> {
    /// Sends jobs until the load ends. Each is sent again until it is confirmed. With `repeats`,
    /// some are sent once more at any later time.
    async fn send(&self, queue: &Queue, repeats: bool, dice: &mut Dice) {
        let mut confirmed = Vec::new();
        for id in 0.. {
            let job = Job { id, key: dice.within(0..12), is_poison: dice.percent(5) };
            let mut message =
                Message::new(job.to_string()).key(job.key.to_string()).id(id.to_string());
            if dice.percent(10) {
                message = message.delay(dice.ms(0..1_000));
            }
            if !self.send_until_confirmed(queue, job, &message).await {
                return;
            }
            confirmed.push((job, message));
            if repeats && dice.percent(20) {
                let (job, message) = &confirmed[dice.within(0..id + 1) as usize];
                self.send_until_confirmed(queue, *job, message).await;
            }
            sleep(dice.ms(0..300)).await;
        }
    }

    /// Returns false if the load ends first.
    async fn send_until_confirmed(&self, queue: &Queue, job: Job, message: &Message) -> bool {
        while now() < self.stage.plan.end {
            match queue.send(message.clone()).await {
                Ok(sent) => {
                    self.ledger.borrow_mut().sent(job, (sent.partition, sent.offset));
                    return true;
                }
                Err(err) => self.stage.trace.line(format_args!("job {job} not sent: {err}")),
            }
            sleep(LOOK).await;
        }
        false
    }

    /// Waits for the workers, checks the dead letters and redrives them. Returns false if a queue did
    /// not drain.
    async fn finish(&self, client: &Client) -> bool {
        let (stage, jobs) = (self.stage, client.queue(JOBS));
        let is_empty =
            async |name: &str| Ok(client.queue(name).describe().await?.unfinished() == 0);
        if !stage
            .eventually(NEEDS, "queues_drain", "jobs remain", async || is_empty(JOBS).await)
            .await
        {
            return false;
        }
        let mut dead = BTreeSet::new();
        let is_read = async || {
            dead = read_dead_jobs(client).await?;
            Ok(true)
        };
        if !stage
            .eventually(NEEDS, "readers_recover", "cannot read the dead letters", is_read)
            .await
        {
            return false;
        }
        let poison = self.ledger.borrow().delivered_poison();
        if dead != poison {
            stage
                .history
                .violated("dead_letters_are_exact", format!("{dead:?} instead of {poison:?}"));
        }
        self.phase.set(Phase::Redriving);
        let is_redriven = async || {
            jobs.redrive().await?;
            Ok(is_empty(DEAD_JOBS).await? && is_empty(JOBS).await?)
        };
        let is_drained =
            stage.eventually(NEEDS, "queues_drain", "dead letters remain", is_redriven).await;
        let returned = &self.ledger.borrow().redriven;
        if is_drained && *returned != poison {
            stage
                .history
                .violated("dead_letters_are_exact", format!("{returned:?} of {poison:?} returned"));
        }
        is_drained
    }
}

async fn read_dead_jobs(client: &Client) -> Result<BTreeSet<u64>, Failure> {
    let reader = client.reader().topic(DEAD_JOBS, Position::Earliest).until(Until::End);
    let (mut reader, mut ids) = (reader.build().await?, BTreeSet::new());
    while let Some(record) = reader.recv().await? {
        ids.insert(Job::of(&record).id);
    }
    Ok(ids)
}
