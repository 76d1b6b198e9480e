//! The three kinds of writers: a sender, a plain producer and a transactional one.

use std::time::Duration;

use tidelog_client::queue::Message as Outgoing;
use tidelog_client::{
    Clock, PartitionId, Producer, Record, Recovery, Timestamp, TransactionalProducer,
};
use tidelog_types::queue::PRIORITY;
use tokio::time::sleep;

use super::model::{Fate, Id, Message, priority_of};
use super::recipe::{Cleanup, Length, RESPECTED_LENGTH};
use super::{MIXED, Mix};
use crate::dice::Dice;
use crate::surroundings::SimClock;
use crate::workload::LOOK;

const DAY_MS: i64 = 24 * 60 * 60 * 1_000;

/// How long a producer tries to write one record.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(8);

/// The most records of a transaction that commits. One that aborts can exceed a length limit.
const COMMITTED_MAX: u64 = 4;

/// The percentage of records that are about as large as their limit.
const LARGE_PERCENT: u64 = 8;

/// A value that starts with `id`. With a `limit`, it is about that large, and cannot be compressed.
fn value(id: Id, limit: Option<usize>, dice: &mut Dice) -> Vec<u8> {
    let bytes = limit.map_or(20, |limit| limit + 20 - dice.within(0..200) as usize);
    let mut value = format!("{id}/").into_bytes();
    value.resize_with(bytes, || dice.roll() as u8);
    value
}

/// The share of an ordered queue's produced records that go to a random partition.
const MISPLACED_PERCENT: u64 = 10;

impl Mix<'_> {
    /// Sends through the queue. Some messages have a delay or a short TTL.
    pub(super) async fn send(&self) {
        let (queue, mut dice) = (self.client.queue(MIXED), self.dice("sender"));
        while self.has_room(&mut dice).await {
            let mut planned = self.plan_message(Fate::Unknown, &mut dice);
            if dice.percent(20) {
                planned.delay = dice.ms(1..3_000);
            }
            if dice.percent(20) && self.recipe.length != Length::Respected {
                planned.ttl = Some(dice.ms(500..6_000));
            }
            let id = self.model.borrow_mut().add(planned);
            let limit = dice.percent(LARGE_PERCENT).then_some(self.recipe.batch_bytes_max() / 2);
            let mut message = Outgoing::new(value(id, limit, &mut dice));
            message = message.key(planned.key.to_string()).priority(priority_of(id));
            message = planned.ttl.into_iter().fold(message, Outgoing::ttl);
            if !planned.delay.is_zero() {
                message = message.delay(planned.delay);
            }
            let sent = queue.send(message).await;
            self.conclude(id, sent.map(|sent| sent.partition).map_err(|err| err.to_string()));
        }
    }

    /// Produces to the topic, with timestamps that are days old or in the future.
    pub(super) async fn produce(&self) {
        let (producer, mut dice) = (self.producer().await, self.dice("producer"));
        while self.has_room(&mut dice).await {
            self.produce_one(&producer, MISPLACED_PERCENT, &mut dice).await;
        }
    }

    /// Produces while the topic has no queue, and gives retention time to run.
    pub(super) async fn produce_early(&self) {
        let (producer, mut dice) = (self.producer().await, self.dice("early producer"));
        for _ in 0..30 {
            // A misplaced key would make the topic refuse an ordered queue.
            self.produce_one(&producer, 0, &mut dice).await;
        }
        sleep(Duration::from_secs(2)).await;
    }

    /// Commits, aborts and holds transactions. None stays open.
    pub(super) async fn transact(&self) {
        let mut dice = self.dice("teller");
        loop {
            let builder = self.client.producer().delivery_timeout(DELIVERY_TIMEOUT);
            let builder = builder
                .request_timeout(DELIVERY_TIMEOUT / 4)
                .transaction_timeout(DELIVERY_TIMEOUT * 2);
            // This also aborts the previous producer's transaction.
            match builder.build_transactional("mixed-teller").await {
                Ok(_) if !self.is_loading() => return,
                Ok(mut producer) => {
                    while self.has_room(&mut dice).await
                        && self.run_transaction(&mut producer, &mut dice).await
                    {
                    }
                }
                Err(_) => sleep(LOOK).await,
            }
        }
    }

    pub(super) async fn producer(&self) -> Producer {
        loop {
            let builder = self.client.producer().delivery_timeout(DELIVERY_TIMEOUT);
            match builder.request_timeout(DELIVERY_TIMEOUT / 4).build().await {
                Ok(producer) => return producer,
                Err(_) => sleep(LOOK).await,
            }
        }
    }

    async fn produce_one(&self, producer: &Producer, misplaced_percent: u64, dice: &mut Dice) {
        let mut planned = self.plan_message(Fate::Unknown, dice);
        let limit = dice.percent(LARGE_PERCENT).then_some(self.recipe.batch_bytes_max() - 80);
        planned.is_poison |= limit.is_some() && dice.percent(50);
        let id = self.model.borrow_mut().add(planned);
        let shift = dice.pick(&[0, 0, -30 * DAY_MS, DAY_MS / 48]);
        let mut record = Record::to(MIXED).key(planned.key.to_string());
        record = record.value(value(id, limit, dice)).header(PRIORITY, priority_of(id).to_string());
        record = record.timestamp(Timestamp(SimClock::default().now().0 + shift));
        if self.recipe.has_key_hash() && dice.percent(misplaced_percent) {
            // Another client's partitioner.
            record = record.partition(PartitionId(dice.within(0..2) as u32));
        }
        let written = producer.send(record).await;
        self.conclude(id, written.map(|at| at.partition).map_err(|err| err.to_string()));
    }

    /// Returns whether the producer can be used again.
    async fn run_transaction(&self, producer: &mut TransactionalProducer, dice: &mut Dice) -> bool {
        let mut transaction = match producer.begin().await {
            Ok(transaction) => transaction,
            Err(err) => return err.recovery() != Recovery::Stop,
        };
        let commits = dice.percent(60);
        let count =
            dice.within(1..if commits { COMMITTED_MAX } else { 2 * RESPECTED_LENGTH as u64 });
        let mut ids = Vec::new();
        for _ in 0..count {
            let planned = self.plan_message(Fate::Uncommitted, dice);
            let id = self.model.borrow_mut().add(planned);
            let record = Record::to(MIXED).key(planned.key.to_string()).value(format!("{id}/"));
            let record = record.header(PRIORITY, priority_of(id).to_string());
            // If this fails, so does the commit.
            drop(transaction.send(record).await);
            ids.push(id);
        }
        sleep(if dice.percent(25) { dice.ms(0..4_000) } else { LOOK }).await;
        if !commits {
            return transaction.abort().await.is_ok();
        }
        ids.iter().for_each(|id| self.model.borrow_mut().committing(*id));
        let committed = transaction.commit().await;
        self.note(format_args!("{ids:?} committed: {committed:?}"));
        if committed.is_ok() {
            ids.iter().for_each(|id| self.model.borrow_mut().confirmed(*id));
        }
        sleep(dice.ms(0..1_500)).await;
        committed.is_ok()
    }

    fn plan_message(&self, fate: Fate, dice: &mut Dice) -> Message {
        // Compaction should remove some records before they are read, but not most.
        let keys = if self.recipe.cleanup == Cleanup::Compaction { 60 } else { 8 };
        Message::new(dice.within(0..keys), dice.percent(12), fate)
    }

    fn conclude(&self, id: Id, written: Result<PartitionId, String>) {
        self.note(format_args!("{id} written: {written:?}"));
        let mut model = self.model.borrow_mut();
        match written {
            Ok(partition) => {
                model.confirmed(id);
                if self.recipe.has_key_hash() {
                    model.placed(id, partition);
                }
            }
            Err(error) => {
                let refusals =
                    ["MESSAGE_TOO_LARGE", "max.message.bytes", "allows at most", "key.hash"];
                model.left_the_queue(id, refusals.iter().any(|refusal| error.contains(refusal)));
            }
        }
    }

    /// Pauses, and then waits until a write respects the length limit. Returns false after the load.
    async fn has_room(&self, dice: &mut Dice) -> bool {
        sleep(dice.ms(0..500)).await;
        let is_full =
            || self.model.borrow().outstanding() >= RESPECTED_LENGTH - 2 * COMMITTED_MAX as usize;
        while self.is_loading() && self.recipe.length == Length::Respected && is_full() {
            sleep(LOOK).await;
        }
        self.is_loading()
    }
}
