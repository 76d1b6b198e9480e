//! Passes records to the producer and collects their acknowledgements.

use std::collections::VecDeque;
use std::io::{self, IsTerminal, Write};
use std::pin::pin;
use std::process::ExitCode;
use std::time::Duration;

use futures_util::FutureExt;
use tidelog_client::{Delivery, ProduceError, Producer, RecordMetadata};
use tidelog_terminal::connection::unknown_partition;
use tidelog_terminal::record::Input;
use tidelog_terminal::record::conversion::{at, failure, to_record};
use tidelog_terminal::{Exit, Failure, Interrupt, Output, plural};
use tidelog_types::{TopicName, TopicPartition};
use tokio::sync::mpsc::Receiver;

use super::records::Numbered;
use super::schemas::Encoders;
use super::stdin::Chunk;
use super::tally::Tally;

/// The maximum number of unacknowledged records. The producer's buffer already limits their total
/// size, and this limits the memory used to track them.
const IN_FLIGHT_MAX: usize = 64 * 1024;

/// How long the records in flight may still take after a signal.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// Sends records to one topic.
///
/// After the first failure, no further record is sent, but those already in flight are awaited.
#[derive(Debug)]
pub(super) struct RecordSender {
    producer: Producer,
    topic: TopicName,
    partitions: u32,
    output: Output,
    encoders: Encoders,
    /// The records in flight with their line numbers, in input order.
    in_flight: VecDeque<(u64, Delivery)>,
    tally: Tally,
    failed: u64,
    maybe_written: u64,
    failure: Option<Failure>,
}

impl RecordSender {
    pub(super) fn new(
        producer: Producer,
        topic: TopicName,
        partitions: u32,
        output: Output,
        encoders: Encoders,
    ) -> Self {
        Self {
            producer,
            topic,
            partitions,
            output,
            encoders,
            in_flight: VecDeque::new(),
            tally: Tally::default(),
            failed: 0,
            maybe_written: 0,
            failure: None,
        }
    }

    /// Sends one record without a value.
    pub(super) async fn tombstone(&mut self, input: Input) {
        self.enqueue(Numbered { line: 0, input }).await;
    }

    /// Sends records until the input ends, a record fails, or the user interrupts.
    pub(super) async fn send_all(
        &mut self,
        mut chunks: Receiver<Chunk>,
        interrupt: &mut Interrupt,
    ) -> Result<(), Failure> {
        while self.failure.is_none() {
            tokio::select! {
                biased;
                () = interrupt.requested() => {
                    // On a terminal, Ctrl-C is a normal way to end the input.
                    if !io::stdin().is_terminal() {
                        let failure = Failure::new("interrupted before the end of the input");
                        self.failure.get_or_insert(failure);
                    }
                    break;
                }
                (line, outcome) = next(&mut self.in_flight) => self.collect(line, outcome)?,
                chunk = chunks.recv(), if self.in_flight.len() < IN_FLIGHT_MAX => match chunk {
                    Some(chunk) => self.take(chunk).await,
                    None => break,
                },
            }
        }
        Ok(())
    }

    async fn take(&mut self, chunk: Chunk) {
        for record in chunk.records {
            if self.failure.is_some() {
                return;
            }
            self.enqueue(record).await;
        }
        if let Some(error) = chunk.error {
            self.failure.get_or_insert(error);
        }
    }

    async fn enqueue(&mut self, mut record: Numbered) {
        let line = record.line;
        if let Err(cause) = self.encoders.encode(&mut record.input.content) {
            self.failure.get_or_insert(Failure::new(at(line, &cause)));
            return;
        }
        if let Some(partition) = record.input.partition.filter(|p| p.0 >= self.partitions) {
            let name = TopicPartition { topic: self.topic.clone(), partition };
            let failure = unknown_partition(&name, self.partitions);
            self.failure.get_or_insert(failure.at(|message| at(line, message)));
            return;
        }
        match self.producer.enqueue(to_record(&self.topic, record.input)).await {
            Ok(delivery) => self.in_flight.push_back((line, delivery)),
            Err(error) => self.fail(line, &error),
        }
    }

    fn collect(
        &mut self,
        line: u64,
        outcome: Result<RecordMetadata, ProduceError>,
    ) -> io::Result<()> {
        match outcome {
            Ok(written) => {
                self.tally.ack(written.partition, written.offset);
                if self.output.is_jsonl() {
                    self.print(&written)?;
                }
            }
            Err(error) => self.fail(line, &error),
        }
        Ok(())
    }

    /// Prints one acknowledgement as a JSON line.
    fn print(&self, written: &RecordMetadata) -> io::Result<()> {
        let (partition, offset) = (written.partition.0, written.offset.0);
        match writeln!(io::stdout(), r#"{{"partition":{partition},"offset":{offset}}}"#) {
            // The process that reads our stdout has exited. Keep producing anyway.
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
            written => written,
        }
    }

    fn fail(&mut self, line: u64, error: &ProduceError) {
        self.failed += 1;
        self.maybe_written += u64::from(error.maybe_written());
        if self.failure.is_none() {
            self.failure = Some(failure(line, error));
        }
    }

    /// Waits for all records in flight and prints the summary. After a signal, it waits only briefly.
    pub(super) async fn finish(mut self, interrupt: &mut Interrupt) -> Result<ExitCode, Failure> {
        let producer = self.producer.clone();
        let give_up = async {
            interrupt.requested().await;
            // Closing fails the remaining deliveries, which report the outcome.
            drop(producer.close(STOP_TIMEOUT).await);
        };
        let mut give_up = pin!(give_up.fuse());
        while !self.in_flight.is_empty() {
            tokio::select! {
                biased;
                (line, outcome) = next(&mut self.in_flight) => self.collect(line, outcome)?,
                () = &mut give_up => {}
            }
        }
        let acked = self.tally.acked();
        if !self.output.is_jsonl() && (acked > 0 || self.failure.is_none()) {
            let summary = self.tally.summary(&self.topic);
            self.output.item("produce", &summary, |_| summary.page())?;
        }
        let Some(failure) = self.failure else {
            return Ok(ExitCode::SUCCESS);
        };
        if acked == 0 && self.failed <= 1 {
            return Err(failure);
        }
        let mut counts = format!("{} acked, {} not acked", plural(acked, "record"), self.failed);
        if self.maybe_written > 0 {
            counts += &format!(", of which {} may have been written", self.maybe_written);
        }
        let exit = if acked > 0 { Exit::Partial } else { Exit::Failed };
        Err(failure.and(Failure::new(counts)).exit(exit))
    }
}

/// Waits for the result of the oldest record in flight, or forever if there is none. Cancel safe.
async fn next(
    in_flight: &mut VecDeque<(u64, Delivery)>,
) -> (u64, Result<RecordMetadata, ProduceError>) {
    let Some((line, delivery)) = in_flight.front_mut() else {
        return std::future::pending().await;
    };
    let outcome = (*line, delivery.await);
    in_flight.pop_front();
    outcome
}
