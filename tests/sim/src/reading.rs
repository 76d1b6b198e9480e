//! Reader workloads: one tails the topic, and one fetches records that were just acknowledged.

use std::collections::BTreeMap;
use std::time::Duration;

use tidelog_client::admin::OffsetAt;
use tidelog_client::{Client, PartitionId, Position, ReadError, TopicPartition, Until};
use tokio::time::{sleep, timeout};

use crate::dice::Dice;
use crate::history::Place;
use crate::invariants::ends_never_go_back::Ends;
use crate::invariants::readers_skip_nothing::Next;
use crate::invariants::{one_value_per_offset, reads_are_fresh};
use crate::torn_tail_wait::Needs;
use crate::workload::{DELIVERY, Failure, LOOK, OPERATOR_PATIENCE, Stage, TOPIC, now};

/// The timeout for fetching a single record. It may expire while faults are active.
pub(crate) const GLANCE: Duration = Duration::from_secs(10);

impl Stage {
    /// Tails the topic, and restarts from the beginning after an error.
    pub(crate) async fn read(self) -> Result<(), Failure> {
        self.opened().await;
        let client = self.client("reader").await;
        let mut next = Next::default();
        while self.follows(&next) {
            let reader = client.reader().topic(TOPIC, Position::Earliest).build();
            let Ok(Ok(mut reader)) = timeout(DELIVERY, reader).await else { continue };
            next = Next::default();
            while self.follows(&next) {
                match timeout(LOOK * 20, reader.recv()).await {
                    Ok(Ok(Some(record))) => {
                        let value = record.value.unwrap_or_default();
                        let value = String::from_utf8(value.to_vec())?;
                        let place = (record.partition, record.offset);
                        self.history.note("readers_skip_nothing", next.check(place));
                        self.was_read(place, value);
                    }
                    Ok(Ok(None)) => return Err("a reader without end has ended".into()),
                    Ok(Err(err)) => {
                        self.refused("reader", &err);
                        break;
                    }
                    Err(_) => {}
                }
            }
        }
        Ok(())
    }

    /// Whether the tailing reader should continue, given its position `next`.
    pub(crate) fn follows(&self, next: &Next) -> bool {
        self.reads_on("the reader", Needs::MAIN_TOPIC, |_, place| next.has_passed(place))
    }

    /// Repeatedly fetches the last acknowledged record of a random partition with a new reader. The
    /// record must be there, whichever broker responds.
    pub(crate) async fn glance(self) -> Result<(), Failure> {
        self.opened().await;
        let client = self.client("glancer").await;
        let mut dice = Dice::new(self.plan.seed, "glancer");
        let mut ends = BTreeMap::new();
        while now() < self.plan.end {
            sleep(dice.ms(20..1_000)).await;
            let partition = PartitionId(dice.within(0..u64::from(self.plan.partitions)) as u32);
            let at = TopicPartition { topic: TOPIC.parse()?, partition };
            self.ask_for_ends(&client, at, ends.entry(partition).or_default()).await;
            let acked = self.history.lock().acked_last.get(&partition).cloned();
            let Some((place, value)) = acked else { continue };
            let invoked = now();
            let problem = match timeout(GLANCE, self.look_for(&client, place)).await {
                Ok(Ok(found)) => {
                    let fresh = reads_are_fresh::check(place, &value, found.as_deref());
                    self.history.note("reads_are_fresh", fresh);
                    continue;
                }
                Ok(Err(err)) => err.to_string(),
                Err(_) => "no answer in time".to_owned(),
            };
            self.trace.line(format_args!("glancer at {place:?}: {problem}"));
            if self.is_well(invoked, Needs::Partition(partition)) {
                self.history
                    .violated("readers_recover", format!("glancer at {place:?}: {problem}"));
            }
        }
        Ok(())
    }

    /// Fetches a partition's earliest and latest offsets and checks that neither has decreased.
    pub(crate) async fn ask_for_ends(&self, client: &Client, at: TopicPartition, ends: &mut Ends) {
        let asked = [(at.clone(), OffsetAt::Earliest), (at, OffsetAt::Latest)];
        let told = timeout(OPERATOR_PATIENCE, client.admin().list_offsets(asked)).await;
        let Ok(told) = told else { return };
        if let [(_, Ok(start)), (_, Ok(end))] = &told[..] {
            let found = ends.check(start.offset, end.offset);
            self.history.note("ends_never_go_back", found);
        }
    }

    /// Reads the record at `place`. Returns `None` if the partition ends before it.
    async fn look_for(&self, client: &Client, place: Place) -> Result<Option<String>, Failure> {
        let (partition, offset) = place;
        let reader = client.reader().partition(TOPIC, partition, Position::Offset(offset));
        let mut reader = reader.until(Until::End).build().await?;
        match reader.recv().await {
            Ok(Some(record)) if record.offset == offset => {
                Ok(Some(String::from_utf8(record.value.unwrap_or_default().to_vec())?))
            }
            Ok(Some(record)) => Ok(Some(format!("offset {}", record.offset))),
            Ok(None) => Ok(None),
            Err(err) => {
                self.refused("glancer", &err);
                Err(err.into())
            }
        }
    }

    /// Reports read errors that violate an invariant: gaps, corruption, and out-of-range offsets
    /// (this topic is never trimmed).
    pub(crate) fn refused(&self, reader: &str, err: &ReadError) {
        self.trace.line(format_args!("{reader} {err}"));
        let broken = match err {
            ReadError::OffsetOutOfRange { .. } => "reads_are_fresh",
            ReadError::Gap { .. } => "readers_skip_nothing",
            ReadError::Corrupt { .. } => "nothing_corrupt_is_served",
            _ => return,
        };
        self.history.violated(broken, format!("{reader}: {err}"));
    }

    pub(crate) fn was_read(&self, place: Place, value: String) {
        let outcome = one_value_per_offset::check(&mut self.history.lock().read, place, value);
        self.history.note("one_value_per_offset", outcome);
    }
}
