//! The workload in which a partition forgets its running Kafka producers (P7).
//!
//! An operator deletes the topic and creates it again, several times, while the producers write.
//! Once, they pause while all clocks skip ahead and enough other producers write to evict them.
//!
//! # Invariants
//!
//! - `forgotten_producers_continue`: every batch is acked in the end, without a new epoch.
//! - `forgotten_producers_stay_exact`: a topic has each record once, at the offset of its ack, and in
//!   its producer's order.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::{join, try_join_all};
use tidelog_client::admin::NewTopic;
use tidelog_client::{Position, Until};
use tidelog_kafka_wire::{ApiKey, Uuid, code};
use tidelog_state::partition::{PRODUCER_KEPT_MS_MIN, PRODUCERS_MAX};
use tidelog_types::{ProducerEpoch, ProducerId, TopicId};
use tokio::time::sleep;

use super::client::Client;
use super::forgotten_producer::{Acked, Producer, request};
use super::producer::{PRODUCE_TIMEOUT, encode};
use crate::dice::Dice;
use crate::surroundings::SimClock;
use crate::torn_tail_wait::Needs;
use crate::workload::{Failure, LOOK, Stage, now};

pub(crate) const RECREATED: &str = "recreated";
const PRODUCERS: i64 = 3;
const EXACT: &str = "forgotten_producers_stay_exact";

/// The value of the records whose producers fill the partition's table.
const FILLER: &str = "filler";
const FILLERS_PER_REQUEST: usize = 500;

impl Stage {
    pub(crate) async fn forget_producers(self) -> Result<(), Failure> {
        self.opened().await;
        tokio::select! {
            biased;
            ended = self.run_phases() => ended,
            failed = self.keep_topic() => failed,
        }
    }

    /// Each phase makes the partition forget the producers, and ends with a check.
    async fn run_phases(&self) -> Result<(), Failure> {
        let (operator, mut dice) =
            (self.client("recreator").await, Dice::new(self.plan.seed, RECREATED));
        let producer = |number| {
            let client = Client::new(self, &format!("forgotten-{number}")).with_topic(RECREATED);
            Producer::new(client, ProducerId(1 << 60 | number))
        };
        let mut producers = Vec::from_iter((0..PRODUCERS).map(producer));
        let prober = self.filler();
        let evicts_in = dice.within(1..5);
        for phase in (0..).take_while(|phase| now() < self.plan.end || *phase <= evicts_in) {
            if phase == evicts_in {
                self.evict_producers().await?;
            }
            let (is_over, pause) = (Cell::new(false), dice.ms(200..2_000));
            let operate = async {
                sleep(pause).await;
                let recreated = match phase == evicts_in {
                    true => Ok(()),
                    false => self.delete_topic(&operator).await,
                };
                sleep(pause).await;
                is_over.set(true);
                recreated
            };
            let write = async |producer: &mut Producer| {
                while !is_over.get() {
                    producer.write_round().await?;
                    sleep(LOOK * 2).await;
                }
                Ok::<_, Failure>(())
            };
            let (operated, written) =
                join(operate, try_join_all(producers.iter_mut().map(write))).await;
            operated.and(written)?;
            let is_checked =
                async || self.check_recreated(&operator, &prober, &producers).await.map(|()| true);
            self.eventually(Needs::Everything, EXACT, "cannot read the topic", is_checked).await;
        }
        Ok(())
    }

    /// Deletes the topic, which [`Stage::keep_topic`] then creates again.
    async fn delete_topic(&self, operator: &tidelog_client::Client) -> Result<(), Failure> {
        let deleted = operator.admin().delete_topics([RECREATED.parse()?]).await;
        match deleted.and_then(|mut all| all.remove(0).1) {
            Ok(()) => self.history.lock().kafka.count("Kafka topics recreated", 1),
            Err(err) => self.trace.line(format_args!("recreator cannot delete: {err}")),
        }
        Ok(())
    }

    /// Creates the topic whenever it is missing. A deletion that has timed out can take effect late.
    async fn keep_topic(&self) -> Result<(), Failure> {
        let keeper = self.client("keeper").await;
        loop {
            self.create(&keeper, "keeper", NewTopic::new(RECREATED.parse()?).partitions(1)).await;
            sleep(LOOK * 6).await;
        }
    }

    /// A client that names the topic by its id.
    fn filler(&self) -> Client {
        let client = Client::new(self, FILLER).with_topic(RECREATED);
        client.with_newest(ApiKey::Produce).with_newest(ApiKey::Metadata)
    }

    /// Fills the partition's table with new producers, once the earlier ones are old enough to go.
    async fn evict_producers(&self) -> Result<(), Failure> {
        SimClock::skip(PRODUCER_KEPT_MS_MIN + 60_000);
        let client = self.filler();
        let batch = |id| encode(&[FILLER.to_owned()], (ProducerId(id), ProducerEpoch(0), 0));
        let mut waiting = (0..PRODUCERS_MAX.into()).map(batch).collect::<Result<Vec<_>, _>>()?;
        while !waiting.is_empty() {
            let Some(address) = client.by_leader(&[0]).await.into_keys().next() else { continue };
            let rest = waiting.len().saturating_sub(FILLERS_PER_REQUEST);
            let request = request(client.topic_id(), waiting[rest..].to_vec());
            let response = client.call(&address, &request, PRODUCE_TIMEOUT).await;
            let topic = response.and_then(|mut response| response.responses.pop());
            match topic.map(|topic| topic.partition_responses) {
                Some(results) if results.iter().all(|it| it.error_code == code::NONE) => {
                    waiting.truncate(rest);
                }
                _ => client.redirect(0, None),
            }
        }
        client.count("partitions that evicted their producers", 1);
        Ok(())
    }

    async fn check_recreated(
        &self,
        operator: &tidelog_client::Client,
        prober: &Client,
        producers: &[Producer],
    ) -> Result<(), Failure> {
        // A new client has no metadata of an earlier topic.
        let (client, name) = (self.client("inspector").await, RECREATED.parse()?);
        let id = client.admin().describe_topic(&name).await?.id;
        let reader = client.reader().topic(RECREATED, Position::Earliest).until(Until::End);
        let (mut reader, mut log) = (reader.build().await?, BTreeMap::new());
        while let Some(record) = reader.recv().await? {
            log.insert(
                record.offset.0,
                String::from_utf8(record.value.unwrap_or_default().into())?,
            );
        }
        if operator.admin().describe_topic(&name).await?.id != id
            || !takes_writes(prober, id).await?
        {
            return Err("a broker has described an earlier topic".into());
        }
        let acks = |producer: &Producer| {
            Vec::from_iter(producer.acks.iter().filter(|ack| ack.topic_id.0 == id.0).cloned())
        };
        self.history.note(EXACT, check(&log, &Vec::from_iter(producers.iter().map(acks))));
        Ok(())
    }
}

/// Whether the topic with this id still exists. A broker that is cut off describes a deleted one.
async fn takes_writes(client: &Client, id: TopicId) -> Result<bool, Failure> {
    client.redirect(0, None);
    let Some(address) = client.by_leader(&[0]).await.into_keys().next() else { return Ok(false) };
    let batch = encode(&[FILLER.to_owned()], (ProducerId(-1), ProducerEpoch(-1), -1))?;
    let response = client.call(&address, &request(Uuid(id.0), vec![batch]), PRODUCE_TIMEOUT).await;
    let topics = response.iter().flat_map(|response| &response.responses);
    let mut results = topics.flat_map(|topic| &topic.partition_responses);
    Ok(results.any(|result| result.error_code == code::NONE))
}

/// Compares a topic's records with the acks that it gave to each producer.
fn check(log: &BTreeMap<u64, String>, acks: &[Vec<Acked>]) -> Result<(), String> {
    let mut seen = BTreeSet::new();
    if let Some(value) = log.values().find(|value| *value != FILLER && !seen.insert(*value)) {
        return Err(format!("{value} was written twice"));
    }
    if let Some(ack) = acks.iter().flatten().find(|ack| log.get(&ack.offset) != Some(&ack.value)) {
        return Err(format!("the topic lacks {ack:?}"));
    }
    let mut pairs = acks.iter().flat_map(|acks| acks.windows(2));
    pairs
        .find(|pair| pair[0].offset >= pair[1].offset)
        .map_or(Ok(()), |pair| Err(format!("these records have changed places: {pair:?}")))
}
