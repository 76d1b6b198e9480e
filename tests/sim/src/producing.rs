//! The producer workload: idempotent producers with several batches in flight and retries.

use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesOrdered;
use tidelog_client::{PartitionId, ProduceError, ProduceFailure, Producer, Record};
use tokio::time::{sleep, timeout};

use crate::dice::Dice;
use crate::history::Ack;
use crate::invariants::acks_are_durable_at_a_majority as durable;
use crate::torn_tail_wait::Needs;
use crate::workload::{DELIVERY, Failure, Stage, TOPIC, now};

/// On average, one in this many acks is verified on the disks.
const ACKS_PER_LOOK_UP: u64 = 8;

impl Stage {
    /// Runs a producer, and recreates it after a fatal error.
    pub(crate) async fn produce(self, number: u32) -> Result<(), Failure> {
        self.opened().await;
        let name = format!("producer-{number}");
        let client = self.client(&name).await;
        let mut dice = Dice::new(self.plan.seed, &name);
        let begun = now();
        let mut sent = 0;
        let mut life = 0;
        while now() < self.plan.end {
            let producer = client.producer().delivery_timeout(DELIVERY);
            let producer = producer.batch_bytes(self.plan.batch_bytes).linger(self.plan.linger);
            let Ok(Ok(producer)) = timeout(DELIVERY, producer.build()).await else { continue };
            life += 1;
            let id = u64::from(number) << 32 | life;
            while now() < self.plan.end
                && self.round(&producer, id, number, &mut sent, &mut dice).await
            {
                self.pace(begun, sent, &mut dice).await;
            }
        }
        self.done.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
        Ok(())
    }

    /// Pauses between the rounds of a producer that has `sent` records since `begun`.
    pub(crate) async fn pace(&self, begun: Duration, sent: u64, dice: &mut Dice) {
        sleep(dice.ms(1..self.plan.pause_ms_max) + self.plan.lull(now())).await;
        let all = sent * u64::from(self.plan.producers);
        let due = begun + Duration::from_millis(all * 1_000 / self.plan.records_per_second);
        sleep(due.saturating_sub(now())).await;
    }

    /// Returns the next unique value of producer `number`, and records it as sent.
    pub(crate) fn new_value(&self, number: u32, sent: &mut u64, dice: &mut Dice) -> String {
        let padding = dice.within(0..self.plan.value_bytes_max) as usize;
        let value = format!("p{number}-{sent}-{}|", ".".repeat(padding));
        *sent += 1;
        self.history.lock().sent.insert(value.clone());
        value
    }

    /// Decides whether an ack is verified on the disks.
    pub(crate) fn audits(&self, dice: &mut Dice) -> bool {
        dice.within(0..ACKS_PER_LOOK_UP) == 0 && self.plan.powerless.is_none()
    }

    /// Sends a round of records concurrently. Returns false after a fatal error.
    async fn round(
        &self,
        producer: &Producer,
        id: u64,
        number: u32,
        sent: &mut u64,
        dice: &mut Dice,
    ) -> bool {
        let count = dice.within(1..self.plan.round_max + 1);
        let mut deliveries = FuturesOrdered::new();
        for _ in 0..count {
            let value = self.new_value(number, sent, dice);
            let record = Record::to(TOPIC).value(value.clone());
            let record = record.key(value[..value.len().min(8)].to_owned());
            let invoked = now();
            let looks = self.audits(dice);
            let delivery = producer.enqueue(record).await;
            deliveries.push_back(async move {
                let outcome = match delivery {
                    Ok(delivery) => delivery.await,
                    Err(err) => Err(err),
                };
                // Check immediately: a moment later, lagging disks may have caught up.
                if let (Ok(at), true) = (&outcome, looks) {
                    self.look_up(&value, at.partition);
                }
                (value, invoked, now(), outcome)
            });
        }
        let mut goes_on = true;
        // Record acks in send order, which `producers_keep_their_order` relies on.
        while let Some((value, invoked, completed, outcome)) = deliveries.next().await {
            match outcome {
                Ok(at) => {
                    let place = (at.partition, at.offset);
                    self.trace.line(format_args!("producer-{number} acked {place:?}"));
                    let ack = Ack { value, producer: id, place, invoked, completed };
                    self.history.lock().ack(ack);
                }
                Err(err) => {
                    self.failed(number, &value, invoked, &err);
                    goes_on &= !err.is_fatal();
                }
            }
        }
        goes_on
    }

    /// Checks that an acknowledged record is durable on a majority of the disks.
    pub(crate) fn look_up(&self, value: &str, partition: PartitionId) {
        self.history.lock().looked_up += 1;
        let found = durable::check(&self.disks_left(), partition, self.plan.replicas, value);
        // The ack of a retry can arrive after the record was uploaded and evicted.
        let found = found.or_else(|what| if self.store.holds(value) { Ok(()) } else { Err(what) });
        self.history.note("acks_are_durable_at_a_majority", found);
    }

    /// Checks a failed send. The producer retries on its own, so a timeout is the only legitimate
    /// failure, and only until the cluster has recovered.
    fn failed(&self, number: u32, value: &str, invoked: Duration, err: &ProduceError) {
        self.trace.line(format_args!("producer-{number} not acked: {err}"));
        let is_well = self.is_well(invoked, Needs::MAIN_TOPIC);
        if is_well || !matches!(err.failure(), ProduceFailure::TimedOut { .. }) {
            let what = format!(
                "{value:?} at {:?}: {err}",
                Duration::from_millis(now().as_millis() as u64)
            );
            self.history.violated("sends_fail_by_time_alone", what);
        }
    }
}
