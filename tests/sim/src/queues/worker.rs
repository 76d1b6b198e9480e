//! A worker that leases jobs, and settles them in every possible way.

use std::time::Duration;

use tidelog_client::queue::{self, Action, Outcome, Queue};
use tokio::time::sleep;

use super::ledger::Job;
use super::{JOBS, LEASE, Phase, Workshop};
use crate::dice::Dice;
use crate::workload::{LOOK, now};

impl Workshop<'_> {
    /// Works until the final checks are done.
    pub(super) async fn work(&self, number: u32) {
        let name = format!("worker-{number}");
        let queue = self.stage.client(&name).await.queue(JOBS);
        let mut dice = Dice::new(self.stage.plan.seed, &name);
        while self.phase.get() != Phase::Done {
            let asked = self.ledger.borrow_mut().tick();
            let leased = match queue.receive(dice.within(1..5) as usize, LEASE).await {
                Ok(leased) => leased,
                Err(err) => {
                    self.stage.trace.line(format_args!("{name} {err}"));
                    sleep(LOOK).await;
                    continue;
                }
            };
            if self.phase.get() == Phase::Working {
                leased.iter().for_each(|job| self.ledger.borrow_mut().delivered(job, asked));
            }
            for job in leased {
                self.handle(&queue, &job, &mut dice).await;
            }
        }
    }

    async fn handle(&self, queue: &Queue, leased: &queue::Job, dice: &mut Dice) {
        let job = Job::of(&leased.record);
        if self.phase.get() != Phase::Working {
            self.ledger.borrow_mut().redriven.extend(job.is_poison.then_some(job.id));
            return drop(queue.settle(leased.receipt, Action::Ack).await);
        }
        let mut action = if job.is_poison { Action::Reject("poison".into()) } else { Action::Ack };
        match dice.within(0..100) {
            _ if now() >= self.stage.plan.end => {}
            0..3 => return,
            3..7 => sleep(LEASE + dice.ms(0..1_000)).await,
            7..12 => action = Action::Retry("failed".into()),
            12..17 => action = Action::Release(dice.ms(0..300)),
            17..22 => self.settle(queue, leased, Action::Renew(LEASE * 2)).await,
            _ => sleep(Duration::from_millis(5)).await,
        }
        self.settle(queue, leased, action).await;
    }

    async fn settle(&self, queue: &Queue, leased: &queue::Job, action: Action) {
        let finishes = matches!(action, Action::Ack | Action::Reject(_));
        let attempt = self.ledger.borrow_mut().settling(leased, finishes);
        let outcome = queue.settle(leased.receipt, action.clone()).await;
        let (job, count) = (Job::of(&leased.record), leased.delivery_count);
        self.stage.trace.line(format_args!("job {job} delivery {count} {action:?}: {outcome:?}"));
        if matches!(outcome, Ok(Outcome::Applied)) {
            self.ledger.borrow_mut().applied(attempt);
        }
    }
}
