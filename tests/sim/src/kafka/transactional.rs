//! A transactional Kafka producer for either protocol of KIP-890, and a read-committed reader.
//!
//! The producer repeats some requests late, as if they had been delayed on a connection that it has
//! abandoned. Under V2 they may arrive at any time. Under V1, a late request could act on the next
//! transaction (KAFKA-17754), so the producer first bumps its epoch, as `docs/transactions.md` advises.

use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use tidelog_client::Clock;
use tidelog_kafka_wire::messages::add_partitions_to_txn::AddPartitionsToTxnTopic;
use tidelog_kafka_wire::messages::produce::{PartitionProduceData, TopicProduceData};
use tidelog_kafka_wire::messages::txn_offset_commit::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use tidelog_kafka_wire::messages::{
    AddOffsetsToTxnRequest, AddPartitionsToTxnRequest, EndTxnRequest, InitProducerIdRequest,
    ProduceRequest, TxnOffsetCommitRequest,
};
use tidelog_kafka_wire::{ApiKey, Call, Records, code};
use tidelog_types::batch::{Builder, Codec, NewRecord};
use tidelog_types::{ProducerEpoch, ProducerId};
use tokio::task::spawn_local;
use tokio::time::sleep;

use super::client::{BACKOFF, Client, REQUEST_TIMEOUT};
use super::coordinator::Coordinator;
use super::fetcher::Fetcher;
use super::producer::PRODUCE_RETRIABLE;
use crate::dice::Dice;
use crate::surroundings::SimClock;
use crate::transactions::{ACCOUNTS, PARTITIONS, POSITIONS, Planned, PlannedRecord, TIMEOUT};
use crate::workload::{Failure, Stage, now};

/// The transactional id.
const ID: &str = "kafka-teller";

/// The percentage of requests that are repeated late.
const LATE_PERCENT: u64 = 10;

/// The errors with which a transaction fails, after its timeout or a late request.
const FAILED: [i16; 4] = [
    code::INVALID_PRODUCER_EPOCH,
    code::PRODUCER_FENCED,
    code::INVALID_TXN_STATE,
    code::TRANSACTION_ABORTABLE,
];

/// The errors that the client retries, besides those of a coordinator that has moved.
const RETRIABLE: [i16; 3] =
    [code::CONCURRENT_TRANSACTIONS, code::UNKNOWN_TOPIC_OR_PARTITION, code::REQUEST_TIMED_OUT];

/// The indexes of [`Producer::coordinators`].
const TRANSACTION: usize = 0;
const GROUP: usize = 1;

struct Producer<'a> {
    client: &'a Client,
    coordinators: [Coordinator<'a>; 2],
    dice: Dice,
    is_v2: bool,
    id: i64,
    epoch: i16,
    sequences: [i32; PARTITIONS as usize],
    /// Whether a request of this epoch may still arrive.
    has_abandoned: bool,
    /// The late requests that have not been sent yet.
    late: Vec<LocalBoxFuture<'static, ()>>,
}

impl Stage {
    /// Runs transactions until the load ends.
    pub(crate) async fn transact_with_kafka(&self) -> Result<(), Failure> {
        let mut dice = Dice::new(self.plan.seed, ID);
        let is_v2 = dice.percent(50);
        let client =
            Client::new(self, ID).with_topic(ACCOUNTS).with_newest(ApiKey::FindCoordinator);
        let version = if is_v2 { 5 } else { dice.within(0..5) as i16 };
        let client = client.with_version(ApiKey::Produce, version + 7);
        let client = client.with_version(ApiKey::EndTxn, version);
        let client = client.with_version(ApiKey::TxnOffsetCommit, version);
        let coordinators =
            [Coordinator::of_transaction(&client, ID), Coordinator::new(&client, POSITIONS)];
        let (id, epoch, sequences, late) = (-1, -1, Default::default(), Vec::new());
        let mut producer = Producer {
            client: &client,
            coordinators,
            dice,
            is_v2,
            id,
            epoch,
            sequences,
            has_abandoned: false,
            late,
        };
        while now() < self.plan.end {
            let mut is_usable = producer.init().await.is_some();
            while is_usable && now() < self.plan.end {
                is_usable = producer.run().await && (is_v2 || !producer.has_abandoned);
                sleep(producer.dice.ms(0..600)).await;
            }
        }
        Ok(())
    }

    /// Follows the topic until the load ends, and sometimes starts again from its beginning.
    pub(crate) async fn audit_with_kafka(&self) -> Result<(), Failure> {
        let client = Client::new(self, "kafka-account-reader").with_topic(ACCOUNTS);
        let mut dice = Dice::new(self.plan.seed, &client.name);
        while now() < self.plan.end {
            let mut fetcher = Fetcher::new(&client, &mut dice).read_committed();
            (0..PARTITIONS).for_each(|partition| fetcher.seek(partition as i32, 0));
            let until = self.plan.end.min(now() + dice.ms(1_000..20_000));
            while now() < until {
                for (place, value) in fetcher.poll().await {
                    self.history.lock().transactions.observe(place, value.parse()?, false);
                }
            }
        }
        Ok(())
    }
}

impl Producer<'_> {
    async fn init(&mut self) -> Option<()> {
        let request = InitProducerIdRequest {
            transactional_id: Some(ID.to_owned()),
            transaction_timeout_ms: TIMEOUT.as_millis() as i32,
            ..Default::default()
        };
        let response = self.retry(TRANSACTION, &request, |it| it.error_code).await?;
        self.advance(response.producer_id, response.producer_epoch);
        self.send_late_requests();
        Some(())
    }

    /// Runs one transaction, and returns whether it has ended.
    async fn run(&mut self) -> bool {
        let (stage, begun, aborts) = (&self.client.stage, now(), self.dice.percent(20));
        let planned = stage.history.lock().transactions.plan(aborts, &mut self.dice);
        self.client.log(format_args!("runs {planned:?} in epoch {}", self.epoch));
        let is_written = self.write(&planned).await.is_some();
        let commits = is_written && !aborts;
        let has_ended = self.end(commits).await.is_some();
        if has_ended || !commits {
            stage.history.lock().transactions.decide(&planned, commits);
        }
        if !(is_written && has_ended) {
            stage.transaction_failed(ID, begun, &format!("{planned:?}"));
        }
        self.client.count(format_args!("V{} transactions", 1 + u8::from(self.is_v2)), 1);
        has_ended && (is_written || self.is_v2)
    }

    async fn write(&mut self, planned: &Planned) -> Option<()> {
        for record in &planned.records {
            if !self.is_v2 {
                self.add_partition(record.partition as i32).await?;
            }
            self.produce(record).await?;
        }
        if self.dice.percent(50) {
            self.client.stage.history.lock().transactions.stage_position(planned);
            self.commit_offset(planned.number as i64).await?;
        }
        Some(())
    }

    async fn add_partition(&mut self, partition: i32) -> Option<()> {
        let request = AddPartitionsToTxnRequest {
            transactional_id: ID.to_owned(),
            producer_id: self.id,
            producer_epoch: self.epoch,
            topics: vec![AddPartitionsToTxnTopic {
                name: ACCOUNTS.to_owned(),
                partitions: vec![partition],
            }],
        };
        self.retry(TRANSACTION, &request, |it| it.results[0].results[0].error_code).await.map(drop)
    }

    async fn produce(&mut self, record: &PlannedRecord) -> Option<()> {
        let (index, request) = (record.partition as i32, self.produce_request(record));
        let deadline = now() + TIMEOUT;
        let transient = [&PRODUCE_RETRIABLE[..], &[code::CONCURRENT_TRANSACTIONS]].concat();
        while now() < deadline {
            let Some((address, _)) = self.client.by_leader(&[index]).await.pop_first() else {
                continue;
            };
            let response = self.client.call(&address, &request, REQUEST_TIMEOUT).await;
            self.has_abandoned |= response.is_none();
            self.repeat_late(&address, &request);
            let Some(response) = response else { continue };
            let error = response.responses[0].partition_responses[0].error_code;
            if self.client.succeeded(ApiKey::Produce, error, &[&transient[..], &FAILED].concat()) {
                self.sequences[index as usize] += 1;
                return Some(());
            }
            transient.contains(&error).then(|| self.client.redirect(index, None))?;
        }
        None
    }

    fn produce_request(&self, record: &PlannedRecord) -> ProduceRequest {
        let (key, value) = (record.key.to_string(), record.id.to_string());
        let (key, value) = (Some(key.as_bytes()), Some(value.as_bytes()));
        let (mut builder, timestamp) = (Builder::new(), SimClock::default().now());
        builder.push(&NewRecord { key, value, headers: &[], timestamp }).expect("a small record");
        let sequence = self.sequences[record.partition as usize];
        let identity = (ProducerId(self.id), ProducerEpoch(self.epoch), sequence);
        let batch = builder.finish_transactional(Codec::None, identity).expect("it has a record");
        let partition_data = vec![PartitionProduceData {
            index: record.partition as i32,
            records: Records(vec![batch]),
        }];
        ProduceRequest {
            transactional_id: Some(ID.to_owned()),
            acks: -1,
            timeout_ms: 30_000,
            topic_data: vec![TopicProduceData {
                name: ACCOUNTS.to_owned(),
                partition_data,
                ..Default::default()
            }],
        }
    }

    async fn commit_offset(&mut self, committed_offset: i64) -> Option<()> {
        let (producer_id, producer_epoch) = (self.id, self.epoch);
        if !self.is_v2 {
            let (transactional_id, group_id) = (ID.to_owned(), POSITIONS.to_owned());
            let request =
                AddOffsetsToTxnRequest { transactional_id, producer_id, producer_epoch, group_id };
            self.retry(TRANSACTION, &request, |it| it.error_code).await?;
        }
        let partitions =
            vec![TxnOffsetCommitRequestPartition { committed_offset, ..Default::default() }];
        let request = TxnOffsetCommitRequest {
            transactional_id: ID.to_owned(),
            group_id: POSITIONS.to_owned(),
            producer_id,
            producer_epoch,
            topics: vec![TxnOffsetCommitRequestTopic { name: ACCOUNTS.to_owned(), partitions }],
            ..Default::default()
        };
        self.retry(GROUP, &request, |it| it.topics[0].partitions[0].error_code).await.map(drop)
    }

    async fn end(&mut self, committed: bool) -> Option<()> {
        let (producer_id, producer_epoch) = (self.id, self.epoch);
        let request = EndTxnRequest {
            transactional_id: ID.to_owned(),
            producer_id,
            producer_epoch,
            committed,
        };
        let response = self.retry(TRANSACTION, &request, |it| it.error_code).await?;
        if self.is_v2 {
            self.advance(response.producer_id, response.producer_epoch);
        }
        Some(())
    }

    fn advance(&mut self, id: i64, epoch: i16) {
        (self.id, self.epoch, self.sequences, self.has_abandoned) =
            (id, epoch, Default::default(), false);
    }

    /// Sends a request to a coordinator until it succeeds, fails for good or times out.
    async fn retry<C: Call + Clone + 'static>(
        &mut self,
        to: usize,
        request: &C,
        error_of: impl Fn(&C::Response) -> i16,
    ) -> Option<C::Response> {
        let deadline = now() + TIMEOUT * 2;
        while now() < deadline {
            let within = REQUEST_TIMEOUT + Duration::from_secs(1);
            let Some(response) = self.coordinators[to].call(request, within).await else {
                self.has_abandoned = true;
                continue;
            };
            // A late `InitProducerId` would only fence the producer.
            if let Some(address) = self.coordinators[to].address.clone()
                && C::API != ApiKey::InitProducerId
            {
                self.repeat_late(&address, request);
            }
            let error = error_of(&response);
            if self.coordinators[to].succeeded(C::API, error, &[&RETRIABLE[..], &FAILED].concat()) {
                return Some(response);
            }
            if FAILED.contains(&error) {
                return None;
            }
            sleep(BACKOFF).await;
        }
        None
    }

    fn repeat_late<C: Call + Clone + 'static>(&mut self, address: &str, request: &C) {
        if self.dice.percent(LATE_PERCENT) {
            self.has_abandoned = true;
            self.late.push(self.client.copy_of(address, request));
        }
        if self.is_v2 {
            self.send_late_requests();
        }
    }

    fn send_late_requests(&mut self) {
        self.client.count("requests repeated late", self.late.len());
        for request in self.late.drain(..) {
            let delay = self.dice.ms(0..1_500);
            spawn_local(async move {
                sleep(delay).await;
                request.await;
            });
        }
    }
}
