//! An idempotent Kafka producer that, like aiokafka and KafkaJS, never starts a new epoch by itself.

use std::cell::RefCell;
use std::time::Duration;

use bytes::Bytes;
use tidelog_kafka_wire::messages::produce::{PartitionProduceData, TopicProduceData};
use tidelog_kafka_wire::messages::{ProduceRequest, ProduceResponse};
use tidelog_kafka_wire::{ApiKey, Records, Uuid, code};
use tidelog_types::{ProducerEpoch, ProducerId};

use super::client::{Client, Leader};
use super::producer::{PRODUCE_RETRIABLE, PRODUCE_TIMEOUT, encode};
use crate::dice::Dice;
use crate::torn_tail_wait::Needs;
use crate::workload::{Failure, now};

/// The counter of batches that were written after a partition had not known their producer.
pub(crate) const RESUMED: &str = "Kafka producers resumed";

/// How long a batch may take once the faults are over.
const DELIVERY: Duration = Duration::from_secs(30);

/// A record that the broker has acknowledged.
#[derive(Clone, Debug)]
pub(super) struct Acked {
    pub(super) value: String,
    /// Tells the topic from the earlier ones of its name.
    pub(super) topic_id: Uuid,
    pub(super) offset: u64,
}

/// Writes batches of one record to partition 0.
pub(super) struct Producer {
    client: Client,
    dice: Dice,
    id: ProducerId,
    epoch: i16,
    sequence: i32,
    /// In the order in which the records were sent.
    pub(super) acks: Vec<Acked>,
}

/// The batches that are in flight together.
struct Round {
    batches: Vec<(String, Bytes)>,
    acks: Vec<Option<Acked>>,
    /// The topic of the last ack before this round.
    previous: Option<Uuid>,
    was_unknown: bool,
    is_lost: bool,
}

impl Producer {
    pub(super) fn new(client: Client, id: ProducerId) -> Self {
        let dice = Dice::new(client.stage.plan.seed, &client.name);
        let client = client.with_newest(ApiKey::Produce).with_newest(ApiKey::Metadata);
        Self { client, dice, id, epoch: 0, sequence: 0, acks: Vec::new() }
    }

    /// Sends up to five batches, and resends them until all are acked.
    pub(super) async fn write_round(&mut self) -> Result<(), Failure> {
        let mut batches = Vec::new();
        for _ in 0..self.dice.within(1..6) {
            let value = format!("{}/{}/{}", self.client.name, self.epoch, self.sequence);
            let identity = (self.id, ProducerEpoch(self.epoch), self.sequence);
            batches.push((value.clone(), encode(&[value], identity)?));
            self.sequence += 1;
        }
        let (acks, previous) =
            (vec![None; batches.len()], self.acks.last().map(|ack| ack.topic_id));
        let round =
            RefCell::new(Round { batches, acks, previous, was_unknown: false, is_lost: false });
        let (stage, begun) = (self.client.stage.clone(), now());
        while !round.borrow().is_over() {
            if now() > begun.max(stage.well_at(Needs::Everything)) + DELIVERY {
                self.client.violated("forgotten_producers_continue", "a batch is never written");
                return Err("the producer is stuck".into());
            }
            if let Some(address) = self.client.by_leader(&[0]).await.into_keys().next() {
                self.send(&address, &round).await;
            }
        }
        let round = round.into_inner();
        if round.is_lost {
            (self.epoch, self.sequence) = (self.epoch + 1, 0);
        } else if round.was_unknown {
            self.client.count("producers resumed", 1);
        }
        self.acks.extend(round.acks.into_iter().flatten());
        Ok(())
    }

    /// Pipelines the batches without an ack. Some are damaged on their way, so that the next ones
    /// would overtake them.
    async fn send(&mut self, address: &str, round: &RefCell<Round>) {
        let topic_id = self.client.topic_id();
        let waiting = round.borrow().waiting();
        let mut requests = Vec::new();
        for position in &waiting {
            let mut bytes = round.borrow().batches[*position].1.to_vec();
            *bytes.last_mut().expect("a batch has bytes") ^= u8::from(self.dice.percent(15));
            requests.push(request(topic_id, vec![bytes.into()]));
        }
        let mut positions = waiting.into_iter();
        let handle = |response| {
            let position = positions.next().expect("each response has a request");
            round.borrow_mut().handle(&self.client, position, topic_id, response);
        };
        self.client.pipeline(address, &requests, PRODUCE_TIMEOUT, handle).await;
    }
}

impl Round {
    fn waiting(&self) -> Vec<usize> {
        (0..self.acks.len()).filter(|position| self.acks[*position].is_none()).collect()
    }

    fn is_over(&self) -> bool {
        self.is_lost || self.waiting().is_empty()
    }

    fn handle(
        &mut self,
        client: &Client,
        position: usize,
        topic_id: Uuid,
        response: ProduceResponse,
    ) {
        let topic = client.only(ApiKey::Produce, response.responses);
        let Some(result) =
            topic.and_then(|it| client.only(ApiKey::Produce, it.partition_responses))
        else {
            return;
        };
        let mut retriable = [&PRODUCE_RETRIABLE[..], &[code::CORRUPT_MESSAGE]].concat();
        if self.waiting()[0] < position {
            retriable.push(code::OUT_OF_ORDER_SEQUENCE_NUMBER);
        } else if result.error_code == code::OUT_OF_ORDER_SEQUENCE_NUMBER
            && self.follows_other_topic(position, topic_id)
        {
            self.is_lost = true;
            return client.count("producers between two topics", 1);
        }
        self.was_unknown |= result.error_message.is_some_and(|it| it.contains("does not know"));
        if client.succeeded(ApiKey::Produce, result.error_code, &retriable) {
            let (value, offset) = (self.batches[position].0.clone(), result.base_offset as u64);
            self.acks[position] = Some(Acked { value, topic_id, offset });
        } else {
            client.redirect(0, None::<Leader>);
        }
    }

    /// Whether this topic misses the previous batch, because another topic of its name has acked it.
    /// A producer in Kafka fails then too. It is no excuse if this topic has taken a later batch.
    fn follows_other_topic(&self, position: usize, topic_id: Uuid) -> bool {
        let (earlier, later) = self.acks.split_at(position);
        let previous =
            earlier.last().map_or(self.previous, |ack| ack.as_ref().map(|it| it.topic_id));
        previous.is_some_and(|previous| previous != topic_id)
            && later.iter().flatten().all(|ack| ack.topic_id != topic_id)
    }
}

/// A request with `batches` for partition 0.
pub(super) fn request(topic_id: Uuid, batches: Vec<Bytes>) -> ProduceRequest {
    let data = |batch| PartitionProduceData { index: 0, records: Records(vec![batch]) };
    let partition_data = batches.into_iter().map(data).collect();
    let topic_data = vec![TopicProduceData { topic_id, partition_data, ..Default::default() }];
    ProduceRequest { transactional_id: None, acks: -1, timeout_ms: 1_000, topic_data }
}
