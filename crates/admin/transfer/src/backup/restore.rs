//! Produces the records of a backup to a topic.

use std::collections::VecDeque;
use std::io::BufRead;

use tidelog_client::{Delivery, Producer};
use tidelog_terminal::record::conversion::{failure, to_record};
use tidelog_terminal::record::{Consumed, Input};
use tidelog_terminal::{Failure, with_sources};
use tidelog_types::{Offset, TopicName};
use tokio::task::yield_now;

use super::contents::Contents;
use super::progress::Progress;
use super::reader::{Item, Reader};

/// The maximum number of unacknowledged records. The producer's buffer already limits their total
/// size, and this limits the memory used to track them.
const IN_FLIGHT_MAX: usize = 64 * 1024;

/// Writes the records of a backup to a topic, preserving the order within each partition.
#[derive(Debug)]
pub(super) struct Restore<'a> {
    producer: Producer,
    topic: &'a TopicName,
    contents: &'a Contents,
    /// The number of records in each partition that an earlier import already wrote.
    held: &'a [u64],
    /// The offset that the next record of each partition gets.
    next: Vec<u64>,
    /// The records in flight, in file order, each with its line number and expected offset.
    in_flight: VecDeque<(u64, Offset, Delivery)>,
}

impl<'a> Restore<'a> {
    pub(super) fn new(
        producer: Producer,
        topic: &'a TopicName,
        contents: &'a Contents,
        held: &'a [u64],
    ) -> Self {
        Self {
            producer,
            topic,
            contents,
            held,
            next: vec![0; held.len()],
            in_flight: VecDeque::new(),
        }
    }

    /// Writes the records that the topic does not have yet, and waits for their acks.
    ///
    /// # Errors
    /// Fails if a record is rejected or gets an unexpected offset, or if the file has changed since
    /// it was verified.
    pub(super) async fn run(mut self, file: impl BufRead) -> Result<(), Failure> {
        let damaged =
            |damage: super::Damage| Failure::new(format!("the file {}", with_sources(&damage)));
        let mut reader = Reader::open(file).map_err(damaged)?;
        let mut progress = Progress::new("importing", self.contents.end.records);
        while let Some(item) = reader.next().map_err(damaged)? {
            let Item::Record(record) = item else { continue };
            self.write(reader.line(), record).await?;
            if progress.step() {
                // Yield to the async runtime, so that Ctrl-C is noticed. The loop would otherwise
                // never yield while it skips records that an earlier import wrote.
                yield_now().await;
            }
        }
        while let Some(in_flight) = self.in_flight.pop_front() {
            wait(in_flight).await?;
        }
        Ok(())
    }

    async fn write(&mut self, line: u64, record: Consumed) -> Result<(), Failure> {
        let partition = record.partition.0 as usize;
        // Indexing cannot panic: the reader has checked the partition number against the partition
        // count in the file's header, which is also the length of these vectors.
        let offset = self.next[partition];
        self.next[partition] += 1;
        if offset < self.held[partition] {
            return Ok(());
        }
        let input = Input {
            content: record.content,
            partition: Some(record.partition),
            timestamp: Some(record.timestamp),
        };
        let delivery = self.producer.enqueue(to_record(self.topic, input)).await;
        let delivery = delivery.map_err(|error| failure(line, &error))?;
        self.in_flight.push_back((line, Offset(offset), delivery));
        while let Some((_, _, first)) = self.in_flight.front()
            && (self.in_flight.len() > IN_FLIGHT_MAX || first.outcome().is_some())
            && let Some(in_flight) = self.in_flight.pop_front()
        {
            wait(in_flight).await?;
        }
        Ok(())
    }
}

async fn wait((line, offset, delivery): (u64, Offset, Delivery)) -> Result<(), Failure> {
    let written = delivery.await.map_err(|error| failure(line, &error))?;
    if written.offset == offset {
        return Ok(());
    }
    let (topic, partition) = (written.topic, written.partition);
    Err(Failure::new(format!(
        "line {line}: the record got offset {} in {topic}/{partition} instead of {offset}; \
         another producer is writing to the topic",
        written.offset
    )))
}
