//! Writes the records of a read-only topic to another topic, and verifies them.
//!
//! The source's partitions are read one after the other, so every run gives each record the same
//! offset in the target. An interrupted run therefore needs no state besides the target itself.

use std::collections::VecDeque;
use std::time::Duration;

use tidelog_client::admin::OffsetAt;
use tidelog_client::{Client, Compression, Delivery, Position, Producer};
use tidelog_terminal::Failure;
use tidelog_terminal::connection::offsets;
use tidelog_terminal::progress::Step;
use tidelog_terminal::record::conversion::{consumed, to_record};
use tidelog_terminal::record::{Consumed, Input};
use tidelog_types::batch::DECOMPRESSED_BYTES_MAX;
use tidelog_types::{Offset, PartitionId, TopicName};

use crate::backup::stored;
use crate::backup::sums::Sums;

const LEADERS_TIMEOUT: Duration = Duration::from_secs(30);
const IN_FLIGHT_MAX: usize = 64 * 1024;

/// Chooses a record's partition in the target, or leaves the record out of a pass.
pub(super) type Place<'a> = &'a dyn Fn(&Consumed) -> Result<Option<PartitionId>, Failure>;

#[derive(Debug)]
pub(super) struct Transfer<'a> {
    pub(super) client: &'a Client,
    pub(super) source: &'a TopicName,
    pub(super) target: &'a TopicName,
    /// The target's number of partitions.
    pub(super) partitions: u32,
    /// Without one, each record keeps its codec. The source's consumers may know no other.
    pub(super) compression: Option<Compression>,
}

impl Transfer<'_> {
    /// Copies each source partition from its entry in `starts` on, once per pass. Returns the number
    /// of records in each partition of the target.
    pub(super) async fn run(
        &self,
        starts: &[Offset],
        passes: &[Place<'_>],
    ) -> Result<Vec<u64>, Failure> {
        self.client.admin().wait_for_leaders(self.target, LEADERS_TIMEOUT).await?;
        let held = self.target_ends().await?;
        let is_held = |record: &Consumed| record.offset.0 < held[record.partition.0 as usize];
        // The target may be any topic, so nothing is written to it before its records are checked.
        if held.iter().any(|count| *count > 0) {
            let expected = self
                .scan("checking", starts, passes, async |record, _| Ok(is_held(record)))
                .await?;
            self.compare(&expected, &held).await?;
        }
        // The last producer is the one in use.
        let mut producers = Vec::<(Compression, Producer)>::new();
        let mut in_flight = VecDeque::new();
        let write = async |record: &Consumed, stored_with: Compression| {
            if is_held(record) {
                return Ok(true);
            }
            let codec = self.compression.unwrap_or(stored_with);
            if producers.last().is_none_or(|(last, _)| *last != codec) {
                // Only one producer may have records in flight, or they could change places.
                self.settle(&mut in_flight, 0).await?;
                let known = producers.extract_if(.., |(other, _)| *other == codec).next();
                producers.push(match known {
                    Some(known) => known,
                    None => (codec, self.producer(codec).await?),
                });
            }
            let (_, producer) = producers.last().expect("it was just chosen");
            in_flight.push_back((record.offset, self.send(producer, record).await?));
            self.settle(&mut in_flight, IN_FLIGHT_MAX).await?;
            Ok(true)
        };
        let expected = self.scan("copying", starts, passes, write).await?;
        self.settle(&mut in_flight, 0).await?;
        let counts = self.target_ends().await?;
        self.compare(&expected, &counts).await.map(|()| counts)
    }

    async fn producer(&self, compression: Compression) -> Result<Producer, Failure> {
        let producer = self.client.producer().compression(compression);
        let producer =
            producer.record_bytes_max(DECOMPRESSED_BYTES_MAX).buffer_bytes(DECOMPRESSED_BYTES_MAX);
        Ok(producer.build().await?)
    }

    /// Passes each source record to `visit`, with its partition and offset in the target, and with its
    /// codec in the source. Sums up those for which that returns `true`.
    async fn scan(
        &self,
        label: &'static str,
        starts: &[Offset],
        passes: &[Place<'_>],
        mut visit: impl AsyncFnMut(&Consumed, Compression) -> Result<bool, Failure>,
    ) -> Result<Sums, Failure> {
        let partitions = stored::partitions(self.source, starts.len());
        let firsts = offsets::list(self.client, &partitions, OffsetAt::Earliest).await?;
        let ends = offsets::look_up(self.client, &partitions, OffsetAt::Latest).await?;
        let starts =
            Vec::from_iter(starts.iter().zip(firsts).map(|(start, first)| first.max(*start)));
        let mut progress = Step::new(
            label,
            starts
                .iter()
                .zip(&ends)
                .map(|(start, end)| end.gaps.records_in(*start..end.offset))
                .sum(),
        );
        let mut next = vec![Offset::ZERO; self.partitions as usize];
        let mut sums = Sums::default();
        let mut done = 0;
        let ranges = partitions.into_iter().zip(starts).zip(ends);
        let ranges = ranges.filter(|((_, start), end)| *start < end.offset);
        let ranges = Vec::from_iter(
            ranges
                .map(|((partition, start), end)| (partition, Position::Offset(start), end.offset)),
        );
        let reads = passes.iter().flat_map(|place| ranges.iter().map(move |range| (place, range)));
        for (place, range) in reads {
            let mut reader = stored::reader(self.client, [range.clone()]).await?;
            while let Some(record) = reader.recv().await? {
                let compression = record.compression;
                let mut record = consumed(record);
                let Some(partition) = place(&record)? else { continue };
                record.partition = partition;
                record.offset = next[record.partition.0 as usize];
                next[record.partition.0 as usize] = record.offset.next();
                if visit(&record, compression).await? {
                    sums.add(&record).expect("the offsets ascend");
                }
                done += 1;
                progress.reach(done);
            }
        }
        progress.end(done);
        Ok(sums)
    }

    async fn send(&self, producer: &Producer, record: &Consumed) -> Result<Delivery, Failure> {
        let input = Input {
            content: record.content.clone(),
            partition: Some(record.partition),
            timestamp: Some(record.timestamp),
        };
        producer
            .enqueue(to_record(self.target, input))
            .await
            .map_err(|error| self.write_failed(&error))
    }

    /// Waits until at most `left` records are in flight.
    async fn settle(
        &self,
        in_flight: &mut VecDeque<(Offset, Delivery)>,
        left: usize,
    ) -> Result<(), Failure> {
        while in_flight
            .front()
            .is_some_and(|(_, first)| in_flight.len() > left || first.outcome().is_some())
            && let Some((offset, delivery)) = in_flight.pop_front()
        {
            if delivery.await.map_err(|error| self.write_failed(&error))?.offset != offset {
                return Err(Failure::new(format!(
                    "another producer is writing to {}",
                    self.target
                )));
            }
        }
        Ok(())
    }

    async fn compare(&self, expected: &Sums, counts: &[u64]) -> Result<(), Failure> {
        let stored = stored::sums(self.client, self.target, counts, "comparing").await?;
        if stored == *expected && stored.records() == counts.iter().sum::<u64>() {
            return Ok(());
        }
        let Self { source, target, .. } = self;
        Err(Failure::new(format!("{target} holds other records than a copy of {source} would"))
            .next_step(format!("if you don't need {target}, delete it and start again")))
    }

    async fn target_ends(&self) -> Result<Vec<u64>, Failure> {
        let partitions = stored::partitions(self.target, self.partitions as usize);
        Ok(offsets::list(self.client, &partitions, OffsetAt::Latest)
            .await?
            .iter()
            .map(|end| end.0)
            .collect())
    }

    fn write_failed(&self, error: &(dyn std::error::Error + 'static)) -> Failure {
        Failure::because(format!("cannot write to {}", self.target), error)
    }
}
