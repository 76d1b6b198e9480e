//! The service, built in each of the ways that the client offers.

use std::sync::Arc;
use std::time::Duration;

use futures_util::{FutureExt, StreamExt};
use tidelog_client::events::{Batch, Projection};
use tidelog_client::monitor::EventKind;
use tidelog_client::{
    BoxError, Client, Consumer, ConsumerRecord, HandlerError, Offset, ReadRecord, Record, Recovery,
    Retry, RunnerBuilder, StartPolicy, TopicPartition, TransactionError, TransactionalProducer,
    handler_fn,
};
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::ledger::id;
use super::link::Link;
use super::scenario::{Fate, Scenario, Service};
use super::{GROUP, OUTPUT, SESSION, TOPIC, World};

type Stop = oneshot::Receiver<()>;

/// One instance of the service.
#[derive(Clone)]
pub(super) struct Process {
    pub(super) world: Arc<World>,
    pub(super) link: Link,
    pub(super) name: String,
}

impl Process {
    pub(super) async fn run(self, client: Client, stop: Stop) -> Result<(), BoxError> {
        let (service, id, process) = (self.world.scenario.service, self.name.clone(), self.clone());
        let one = handler_fn(async move |record: ReadRecord| process.handle(&[record]).await);
        let runner = match service {
            Service::BatchSink | Service::Transactions => {
                return self.store_batches(client, stop).await;
            }
            Service::Streams => return self.follow_streams(client, stop).await,
            Service::Worker => {
                let worker = client.queue(GROUP).worker(one).concurrency(4);
                return Ok(worker.run_until(stop.map(drop)).await.map(drop)?);
            }
            Service::Runner => client.run(GROUP, [TOPIC], one),
            Service::BatchRunner => {
                let all =
                    handler_fn(async move |records: Vec<ReadRecord>| self.handle(&records).await);
                client
                    .run_batches(GROUP, [TOPIC], all)
                    .batch_records_max(20)
                    .batch_records_min(5, Duration::from_millis(300))
            }
            Service::View => client.project(GROUP, [TOPIC], self).batch_records_max(20),
            Service::ExactlyOnce => {
                let bill = handler_fn(async move |record: ReadRecord| {
                    self.handle(std::slice::from_ref(&record)).await?;
                    Ok(vec![invoice(&record)])
                });
                client.run_exactly_once(GROUP, [TOPIC], id, bill)
            }
        };
        run_until(runner, stop).await
    }

    /// Takes its time, and then finishes all records or none.
    async fn handle(&self, records: &[ReadRecord]) -> Result<(), HandlerError> {
        self.work_on(records.iter()).await;
        let fates = records.iter().map(|record| self.world.scenario.fate(id(record)));
        if let Some(fate) = { fates }.find(|fate| *fate != Fate::Succeeds) {
            self.world.ledger.expect_event(&self.name, EventKind::HandlerFailed);
            // Unlike `panic!`, this skips the hook that ends the simulation.
            return match fate {
                Fate::Panics => std::panic::resume_unwind(Box::new("planned")),
                _ => Err(HandlerError::transient("planned")),
            };
        }
        records.iter().for_each(|record| self.world.ledger.finish(record));
        Ok(())
    }

    async fn work_on(&self, records: impl Iterator<Item = &ReadRecord>) {
        let limit = SESSION + Duration::from_millis(100);
        if let Some(time) = self.link.cut_time().filter(|time| *time > limit) {
            self.world.ledger.violated(
                "ownership_expires",
                format!("{} works {time:?} after its cut", self.name),
            );
        }
        sleep(records.map(|record| Scenario::duration(id(record))).max().unwrap_or_default()).await;
    }

    /// Marks a record, unless the scenario forgets it this time.
    fn finish(&self, record: &ConsumerRecord) {
        let ledger = &self.world.ledger;
        if self.world.scenario.forgets
            && id(record) % 301 == 100
            && ledger.entries().forgotten.insert(id(record))
        {
            return;
        }
        ledger.finish(record);
        record.mark();
    }

    async fn store_batches(self, client: Client, mut stop: Stop) -> Result<(), BoxError> {
        let mut producer = match self.world.scenario.service {
            Service::Transactions => Some(client.producer().build_transactional(&self.name).await?),
            _ => None,
        };
        let mut consumer = join(&client).await?;
        loop {
            let received = tokio::select! {
                biased;
                _ = &mut stop => return Ok(consumer.close().await?),
                received = consumer.recv_batch(40, Duration::from_secs(1)) => received,
            };
            let records = match received {
                Err(error) if error.is_retriable() => continue,
                received => received?.ok_or("the consumer has ended")?,
            };
            if records.is_empty() {
                continue;
            }
            self.work_on(records.iter().map(|record| &**record)).await;
            match &mut producer {
                None => records.iter().for_each(|record| self.finish(record)),
                Some(producer) => match self.commit(producer, &consumer, records).await {
                    Err(error) if error.recovery() == Recovery::Stop => return Err(error.into()),
                    Ok(()) | Err(_) => {}
                },
            }
        }
    }

    /// Drops the records before the commit, so that only the transaction holds up a rebalance.
    async fn commit(
        &self,
        producer: &mut TransactionalProducer,
        consumer: &Consumer,
        records: Vec<ConsumerRecord>,
    ) -> Result<(), TransactionError> {
        while producer.resolve().await.is_err_and(|error| error.recovery() == Recovery::Retry) {}
        let mut transaction = producer.begin().await?;
        records.iter().for_each(|record| transaction.mark(consumer, record));
        for record in records {
            self.world.ledger.finish(&record);
            drop(transaction.send(invoice(&record)).await?);
        }
        transaction.commit().await
    }

    async fn follow_streams(self, client: Client, mut stop: Stop) -> Result<(), BoxError> {
        let (mut consumer, mut tasks) = (join(&client).await?, JoinSet::new());
        let mut streams = consumer.partition_streams();
        loop {
            let mut stream = tokio::select! {
                biased;
                _ = &mut stop => return Ok(consumer.close().await?),
                stream = streams.next() => match stream.ok_or("the consumer has ended")? {
                    Err(error) if error.is_retriable() => continue,
                    stream => stream?,
                },
            };
            let process = self.clone();
            tasks.spawn(async move {
                while let Some(record) = stream.next().await {
                    if let Ok(record) = record {
                        process.work_on([&*record].into_iter()).await;
                        process.finish(&record);
                    }
                }
            });
        }
    }
}

impl Projection for Process {
    async fn position(&self, partition: &TopicPartition) -> Result<Option<Offset>, HandlerError> {
        Ok(self.world.ledger.entries().view.get(&partition.partition).copied())
    }

    async fn apply(&self, batch: Batch) -> Result<(), HandlerError> {
        self.work_on(batch.records.iter()).await;
        if batch.records.iter().any(|record| self.world.scenario.fate(id(record)) == Fate::Panics) {
            self.world.ledger.expect_event(&self.name, EventKind::HandlerFailed);
            std::panic::resume_unwind(Box::new("planned"));
        }
        if self.position(&batch.partition).await? != batch.previous {
            return Err(HandlerError::transient("another instance has the partition"));
        }
        self.world.ledger.entries().view.insert(batch.partition.partition, batch.next);
        batch.records.iter().for_each(|record| self.world.ledger.finish(record));
        Ok(())
    }
}

async fn join(client: &Client) -> Result<Consumer, BoxError> {
    Ok(client.consumer(GROUP).topics([TOPIC]).start(StartPolicy::Earliest).build().await?)
}

async fn run_until(runner: RunnerBuilder, stop: Stop) -> Result<(), BoxError> {
    let runner =
        runner.start(StartPolicy::Earliest).retry(Retry::new(Duration::from_millis(50), 2));
    runner.until(stop.map(drop)).build().await?.wait().await?;
    Ok(())
}

fn invoice(order: &ReadRecord) -> Record {
    Record::to(OUTPUT).value_from(id(order).to_be_bytes())
}
