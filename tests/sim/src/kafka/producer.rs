//! An idempotent Kafka producer (KIP-98) with up to five requests in flight per broker.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use tidelog_client::{Clock, Offset, PartitionId};
use tidelog_kafka_wire::messages::produce::{
    PartitionProduceData, PartitionProduceResponse, TopicProduceData,
};
use tidelog_kafka_wire::messages::{InitProducerIdRequest, ProduceRequest, ProduceResponse};
use tidelog_kafka_wire::{ApiKey, Records, code};
use tidelog_types::batch::{Builder, Codec, NewRecord};
use tidelog_types::{ProducerEpoch, ProducerId};
use tokio::time::sleep;

use super::client::{BACKOFF, Client, Leader, REQUEST_TIMEOUT};
use crate::dice::Dice;
use crate::history::Ack;
use crate::surroundings::SimClock;
use crate::torn_tail_wait::Needs;
use crate::workload::{DELIVERY, Failure, Stage, TOPIC, now};

/// The most unresolved batches per partition, as with `max.in.flight.requests.per.connection`.
const IN_FLIGHT_MAX: usize = 5;

/// How long the producer waits for the responses to its requests in flight.
pub(super) const PRODUCE_TIMEOUT: Duration = Duration::from_secs(4);

/// A delivery timeout that faults often exceed, so that the producer must bump its epoch.
const DELIVERY_SHORT: Duration = Duration::from_secs(3);

pub(super) const PRODUCE_RETRIABLE: [i16; 7] = [
    code::UNKNOWN_TOPIC_OR_PARTITION,
    code::UNKNOWN_TOPIC_ID,
    code::LEADER_NOT_AVAILABLE,
    code::NOT_LEADER_OR_FOLLOWER,
    code::REQUEST_TIMED_OUT,
    code::NOT_ENOUGH_REPLICAS,
    code::KAFKA_STORAGE_ERROR,
];

/// A batch of the current round.
struct Batch {
    values: Vec<String>,
    bytes: Bytes,
    /// Whether its first record is looked up on the disks when it is acked.
    is_audited: bool,
    /// The base offset, and when the ack arrived.
    ack: Option<(u64, Duration)>,
}

/// The producer's state for one partition.
#[derive(Default)]
struct Queue {
    next_sequence: i32,
    /// The batches from the oldest one without an ack.
    batches: VecDeque<Batch>,
}

struct Producer<'a> {
    client: &'a Client,
    /// The producer's id in the history.
    instance: u64,
    id: ProducerId,
    epoch: i16,
    /// The timeout in each request: either shorter or longer than [`PRODUCE_TIMEOUT`].
    timeout_ms: i32,
    /// The delivery timeout while there are faults.
    delivery: Duration,
    /// The queues, by partition.
    queues: RefCell<Vec<Queue>>,
}

impl Stage {
    /// Runs a Kafka producer, which now and then restarts with a new producer id.
    pub(crate) async fn produce_with_kafka(self, number: u32) -> Result<(), Failure> {
        self.opened().await;
        let client = Client::new(&self, &format!("kafka-producer-{number}"));
        let mut dice = Dice::new(self.plan.seed, &client.name);
        let (begun, mut sent, mut instance) = (now(), 0, u64::from(number) << 32);
        while now() < self.plan.end {
            instance += 1;
            let Some(mut producer) = Producer::init(&client, instance, &mut dice).await else {
                sleep(BACKOFF).await;
                continue;
            };
            while now() < self.plan.end && !dice.percent(2) {
                let count = dice.within(1..self.plan.round_max + 1);
                let values = (0..count).map(|_| self.new_value(number, &mut sent, &mut dice));
                producer.enqueue(values.collect(), &mut dice)?;
                producer.flush().await;
                self.pace(begun, sent, &mut dice).await;
            }
        }
        self.done.fetch_add(1, Ordering::Relaxed);
        Ok(())
    }
}

impl<'a> Producer<'a> {
    /// Asks a random broker for a producer id.
    async fn init(client: &'a Client, instance: u64, dice: &mut Dice) -> Option<Self> {
        let request = InitProducerIdRequest::default();
        let response = client.call(&client.any_broker(), &request, REQUEST_TIMEOUT).await?;
        let retriable = [code::COORDINATOR_LOAD_IN_PROGRESS, code::COORDINATOR_NOT_AVAILABLE];
        let queues = (0..client.stage.plan.partitions).map(|_| Queue::default());
        client.succeeded(ApiKey::InitProducerId, response.error_code, &retriable).then(|| Self {
            client,
            instance,
            id: ProducerId(response.producer_id),
            epoch: response.producer_epoch,
            timeout_ms: dice.pick(&[1_000, 30_000]),
            delivery: dice.pick(&[DELIVERY_SHORT, DELIVERY]),
            queues: RefCell::new(queues.collect()),
        })
    }

    /// Spreads values over the partitions, and packs them into batches.
    fn enqueue(&mut self, values: Vec<String>, dice: &mut Dice) -> Result<(), Failure> {
        let stage = &self.client.stage;
        let mut packed = vec![Vec::<Vec<String>>::new(); stage.plan.partitions as usize];
        for value in values {
            let batches = &mut packed[dice.within(0..stage.plan.partitions.into()) as usize];
            let size = |batch: &[String]| batch.iter().map(String::len).sum::<usize>();
            match batches.last_mut() {
                Some(last) if size(last) + value.len() <= stage.plan.batch_bytes => {
                    last.push(value)
                }
                _ => batches.push(vec![value]),
            }
        }
        for (queue, batches) in self.queues.get_mut().iter_mut().zip(packed) {
            for values in batches {
                let identity = (self.id, ProducerEpoch(self.epoch), queue.next_sequence);
                queue.next_sequence += values.len() as i32;
                let (bytes, is_audited) = (encode(&values, identity)?, stage.audits(dice));
                queue.batches.push_back(Batch { values, bytes, is_audited, ack: None });
            }
        }
        Ok(())
    }

    /// Sends and resends the queued batches, until all are acked or their delivery times out.
    async fn flush(&mut self) {
        let (stage, invoked) = (&self.client.stage, now());
        let deadline = invoked + if invoked < stage.plan.heal { self.delivery } else { DELIVERY };
        loop {
            let queues = (0..).zip(self.queues.get_mut());
            let waiting: Vec<_> =
                queues.filter(|(_, queue)| !queue.batches.is_empty()).map(|(at, _)| at).collect();
            if waiting.is_empty() {
                return;
            }
            if now() >= deadline {
                return self.expire(invoked);
            }
            let leaders = self.client.by_leader(&waiting).await;
            join_all(leaders.iter().map(|(address, led)| self.send(address, led))).await;
            self.record_acks(invoked);
        }
    }

    /// Pipelines the first batches of `partitions` to their leader. Like the Java client, it puts
    /// at most one batch of a partition in each request.
    async fn send(&self, address: &str, partitions: &[i32]) {
        let mut requests = Vec::new();
        let mut positions = VecDeque::new();
        for position in 0..IN_FLIGHT_MAX {
            let batches: Vec<_> =
                partitions.iter().filter_map(|index| self.unacked(*index, position)).collect();
            if !batches.is_empty() {
                positions.push_back((position, batches.len()));
                requests.push(self.request(batches));
            }
        }
        let handle = |response| {
            let (position, batches) = positions.pop_front().expect("each response has a request");
            self.handle(response, position, batches);
        };
        self.client.pipeline(address, &requests, PRODUCE_TIMEOUT, handle).await;
    }

    fn unacked(&self, index: i32, position: usize) -> Option<PartitionProduceData> {
        let queues = self.queues.borrow();
        let batch = queues[index as usize].batches.get(position).filter(|it| it.ack.is_none())?;
        Some(PartitionProduceData { index, records: Records(vec![batch.bytes.clone()]) })
    }

    fn request(&self, partition_data: Vec<PartitionProduceData>) -> ProduceRequest {
        let (name, topic_id) = (TOPIC.to_owned(), self.client.topic_id());
        ProduceRequest {
            transactional_id: None,
            acks: -1,
            timeout_ms: self.timeout_ms,
            topic_data: vec![TopicProduceData { name, topic_id, partition_data }],
        }
    }

    /// Handles the response to a request with `batches` batches, each at `position` in its queue.
    fn handle(&self, response: ProduceResponse, position: usize, batches: usize) {
        for broker in &response.node_endpoints {
            self.client.learn_address(broker.node_id, &broker.host, broker.port);
        }
        let Some(topic) = self.client.only(ApiKey::Produce, response.responses) else { return };
        self.client.has_entries(ApiKey::Produce, topic.partition_responses.len(), batches);
        topic.partition_responses.iter().for_each(|it| self.handle_batch(it, position));
    }

    fn handle_batch(&self, response: &PartitionProduceResponse, position: usize) {
        let batches = &mut self.queues.borrow_mut()[response.index as usize].batches;
        let mut retriable = PRODUCE_RETRIABLE.to_vec();
        // A batch is out of order while an earlier one awaits its retry. In any other case the Java
        // client would bump its epoch and resend the batch, which could duplicate it.
        if batches.iter().take(position).any(|earlier| earlier.ack.is_none()) {
            retriable.push(code::OUT_OF_ORDER_SEQUENCE_NUMBER);
        }
        if !self.client.succeeded(ApiKey::Produce, response.error_code, &retriable) {
            let named = &response.current_leader;
            let leader = Leader { id: named.leader_id, epoch: named.leader_epoch };
            return self.client.redirect(response.index, Some(leader));
        }
        let Ok(offset) = u64::try_from(response.base_offset) else {
            return self.client.malformed(format_args!("an ack has no offset: {response:?}"));
        };
        let batch = &mut batches[position];
        batch.ack = Some((offset, now()));
        if batch.is_audited {
            self.client.stage.look_up(&batch.values[0], PartitionId(response.index as u32));
        }
    }

    /// Moves the acked batches at the front of each queue to the history, which keeps send order.
    fn record_acks(&self, invoked: Duration) {
        for (partition, queue) in (0..).map(PartitionId).zip(&mut *self.queues.borrow_mut()) {
            while let Some((base, completed)) = queue.batches.front().and_then(|batch| batch.ack) {
                let values = queue.batches.pop_front().expect("it has a front").values;
                self.client.log(format_args!("acked {} at {partition}/{base}", values.len()));
                self.client.count("records acked", values.len());
                for (offset, value) in (base..).zip(values) {
                    let (producer, place) = (self.instance, (partition, Offset(offset)));
                    let ack = Ack { value, producer, place, invoked, completed };
                    self.client.stage.history.lock().ack(ack);
                }
            }
        }
    }

    /// Gives up on the batches without an ack. Their sequence numbers may or may not be used, so the
    /// producer bumps its own epoch and starts again from 0 (KIP-360).
    fn expire(&mut self, invoked: Duration) {
        if self.client.stage.is_well(invoked, Needs::MAIN_TOPIC) {
            self.client.violated("sends_fail_by_time_alone", "a batch expired after healing");
        }
        for queue in self.queues.get_mut() {
            queue.batches.retain(|batch| batch.ack.is_some());
            queue.next_sequence = 0;
        }
        self.record_acks(invoked);
        self.epoch += 1;
        self.client.log(format_args!("bumps its epoch to {}", self.epoch));
        self.client.count("producer epoch bumps", 1);
    }
}

/// Builds a batch. It is not compressed, because the durability check searches disks for values.
pub(super) fn encode(
    values: &[String],
    identity: (ProducerId, ProducerEpoch, i32),
) -> Result<Bytes, Failure> {
    let (mut builder, timestamp) = (Builder::new(), SimClock::default().now());
    for value in values {
        builder.push(&NewRecord {
            key: None,
            value: Some(value.as_bytes()),
            headers: &[],
            timestamp,
        })?;
    }
    Ok(builder.finish(Codec::None, Some(identity))?)
}
