//! Consumes as a group member: prints records to stdout and commits their offsets.

use std::time::Duration;

use tidelog_client::{Client, ConsumeError, Consumer, ConsumerRecord, ReadError};
use tidelog_terminal::record::conversion::consumed;
use tidelog_terminal::{Failure, Interrupt, Zone, shell_word, with_sources};
use tidelog_types::{GroupName, TopicPartition};
use tokio::time::{MissedTickBehavior, interval};

use super::args::ConsumeArgs;
use super::begin;
use super::goal::Goal;
use super::membership::Membership;
use super::sink::Sink;

/// The maximum number of records printed between flushes.
const BATCH_RECORDS_MAX: usize = 1_000;
/// How often to check whether the group has reached `--until`.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long one `recv_batch` call waits for records. It can be long, because signals and the
/// periodic `--until` check interrupt the wait.
const RECORDS_WAIT: Duration = Duration::from_secs(3_600);

/// Joins the consumer group and prints records until it reaches `--until` or `-n`, or a signal
/// arrives. Then commits the offsets and leaves the group.
///
/// A record becomes eligible for commit only after it is flushed to stdout. So if this process
/// crashes, records are redelivered rather than lost. There is one exception: if stdout is a pipe
/// and the process reading it dies, up to 64 KiB of committed records may be lost in the pipe.
pub(super) async fn run(
    client: &Client,
    args: &ConsumeArgs,
    membership: Membership,
    sink: Sink,
    zone: Zone,
    interrupt: &mut Interrupt,
) -> Result<(), Failure> {
    // Check that the topics exist. The client library would wait for a missing topic to be created,
    // but the name is probably a typo.
    let partitions = begin::partitions(client, args).await?;
    let goal = Goal::of(client, args, partitions, zone).await?;
    let consumer = membership.consumer(client, args).build().await?;
    let left = args.number.unwrap_or(u64::MAX);
    let mut printer = Printer { consumer, sink, goal, left };
    let printed = printer.print(&membership.group, interrupt).await;
    // Close the consumer even after an error. Closing commits the offsets of the printed records
    // and releases this member's partitions.
    let closed = printer.consumer.close().await.map_err(Failure::from);
    printed.and(closed)
}

/// Prints the records that the member receives.
struct Printer {
    consumer: Consumer,
    sink: Sink,
    goal: Option<Goal>,
    /// How many records may still be printed.
    left: u64,
}

impl Printer {
    async fn print(&mut self, group: &GroupName, interrupt: &mut Interrupt) -> Result<(), Failure> {
        let mut polls = interval(POLL_INTERVAL);
        polls.set_missed_tick_behavior(MissedTickBehavior::Delay);
        while self.left > 0 && !interrupt.is_requested() {
            let max = usize::try_from(self.left).unwrap_or(usize::MAX).min(BATCH_RECORDS_MAX);
            let received = tokio::select! {
                biased;
                () = interrupt.requested() => break,
                _ = polls.tick(), if self.goal.is_some() => None,
                received = self.consumer.recv_batch(max, RECORDS_WAIT) => Some(received),
            };
            match received.transpose().map_err(|error| consume_failure(error, group))? {
                Some(Some(batch)) => {
                    self.write(&batch).await?;
                    self.goal.iter_mut().for_each(|goal| goal.observe(&self.consumer));
                }
                Some(None) => return Ok(()),
                None => {
                    if let Some(goal) = &mut self.goal {
                        goal.refresh(&self.consumer).await?;
                    }
                }
            }
            if self.goal.as_ref().is_some_and(Goal::is_reached) {
                return Ok(());
            }
        }
        if self.left > 0 && self.goal.is_some() {
            return Err(Failure::new("interrupted before reaching --until"));
        }
        Ok(())
    }

    /// Prints a batch of records from one partition and marks them for commit. With `--until`, it
    /// stops at the partition's `--until` offset.
    async fn write(&mut self, batch: &[ConsumerRecord]) -> Result<(), Failure> {
        let Some(first) = batch.first() else { return Ok(()) };
        let name = TopicPartition { topic: first.topic.clone(), partition: first.partition };
        let taken = |record: &&ConsumerRecord| {
            self.goal.as_ref().is_none_or(|goal| goal.includes(&name, record.offset))
        };
        let count = batch.iter().take_while(taken).count();
        let (before, after) = batch.split_at(count);
        for record in before {
            self.sink.print(consumed(record.clone().into_record())).await?;
        }
        self.sink.flush()?;
        before.iter().for_each(ConsumerRecord::mark);
        self.left = self.left.saturating_sub(before.len() as u64);
        if !after.is_empty() {
            // Leave the records beyond `--until` uncommitted, so that the next run prints them, and
            // stop reading this partition.
            self.consumer.pause([name]);
        }
        Ok(())
    }
}

fn consume_failure(error: ConsumeError, group: &GroupName) -> Failure {
    let outer = error.to_string();
    match error {
        ConsumeError::Partition(error @ ReadError::OffsetOutOfRange { .. }) => {
            let group = shell_word(group.as_str());
            let seek =
                format!("tidelog group seek {group} --to start --topic {}", error.partition());
            Failure::from(error)
                .next_step(format!("reset the group to the earliest offset: {seek}"))
        }
        ConsumeError::Partition(error) => error.into(),
        ConsumeError::Start { source, .. } | ConsumeError::Group { source, .. } => {
            Failure::from(*source).at(|message| format!("{outer}: {message}"))
        }
        error => Failure::new(with_sources(&error)),
    }
}
