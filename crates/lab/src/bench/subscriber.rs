//! The receiving side of `tidelog bench e2e`: a reader, or the only member of a consumer group.

use std::time::Duration;

use tidelog_client::{
    Client, Consumer, ConsumerRecord, ErrorCode, Offset, PartitionId, Position, ReadRecord, Reader,
    StartPolicy,
};
use tidelog_terminal::{Failure, with_sources};
use tokio::time::{Instant, sleep};

use super::topic::Topic;
use super::verify::{READ_TIMEOUT, next_batch};

/// How often to check whether the consumer has been assigned all partitions, or has left.
const GROUP_CHECK: Duration = Duration::from_millis(20);

/// How long a dropped consumer may take to leave its group.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(5);

/// When a consumer commits its offsets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Commits {
    /// In the background, as the client does by default.
    Auto,
    /// After each record, before it takes the next one.
    EachRecord,
}

/// Follows all partitions of a topic.
pub(super) enum Subscriber {
    Reader(Box<Reader>),
    Member { consumer: Box<Consumer>, commits: Commits },
}

/// Records that a [`Subscriber`] has received.
pub(super) enum Records {
    Read(Vec<ReadRecord>),
    Consumed(Vec<ConsumerRecord>),
}

impl Subscriber {
    /// Creates a reader that starts at `starts`, which is indexed by partition number.
    pub(super) async fn read(
        client: &Client,
        topic: &Topic,
        starts: &[Offset],
    ) -> Result<Self, Failure> {
        let starts = (0..).map(PartitionId).zip(starts);
        let reader = starts.fold(client.reader(), |reader, (partition, start)| {
            reader.partition(topic.name.clone(), partition, Position::Offset(*start))
        });
        Ok(Self::Reader(Box::new(reader.build().await?)))
    }

    /// Joins a new consumer group, and waits until the consumer owns all partitions.
    pub(super) async fn join(
        client: &Client,
        group: &str,
        topic: &Topic,
        starts: &[Offset],
        commits: Commits,
    ) -> Result<Self, Failure> {
        let builder = client.consumer(group).topics([topic.name.clone()]);
        let builder = builder.start(StartPolicy::Latest);
        let builder = if commits == Commits::Auto { builder } else { builder.manual_commit() };
        let (mut consumer, begun) = (builder.build().await?, Instant::now());
        while consumer.assignment().len() < starts.len() {
            if begun.elapsed() > READ_TIMEOUT {
                return Err(Failure::new(format!("group {group} did not assign all partitions")));
            }
            consumer.recv_batch(1, GROUP_CHECK).await.map_err(failed)?;
        }
        // The consumer may not have looked up the latest offsets before the first record is sent.
        for (partition, start) in topic.all().iter().zip(starts) {
            consumer.seek(partition, Position::Offset(*start)).await?;
        }
        Ok(Self::Member { consumer: Box::new(consumer), commits })
    }

    /// Waits for the next records. Cancel safe.
    pub(super) async fn next(&mut self) -> Result<Records, Failure> {
        let records = match self {
            Self::Reader(reader) => next_batch(reader).await?.map(Records::Read),
            Self::Member { consumer, commits } => {
                let max = if *commits == Commits::Auto { usize::MAX } else { 1 };
                let records = consumer.recv_batch(max, READ_TIMEOUT).await.map_err(failed)?;
                records.filter(|records| !records.is_empty()).map(Records::Consumed)
            }
        };
        records.ok_or_else(|| Failure::new("the consumer has stopped receiving records"))
    }

    /// Marks `records` as processed, and commits them if the consumer does so after each record.
    pub(super) async fn finish(&self, records: &Records) -> Result<(), Failure> {
        if let (Self::Member { consumer, commits }, Records::Consumed(records)) = (self, records) {
            records.iter().for_each(ConsumerRecord::mark);
            if *commits == Commits::EachRecord {
                consumer.commit().await.map_err(failed)?;
            }
        }
        Ok(())
    }

    /// Leaves the consumer group, if there is one.
    pub(super) async fn close(self) -> Result<(), Failure> {
        let Self::Member { consumer, .. } = self else { return Ok(()) };
        consumer.close().await.map_err(failed)
    }
}

/// Deletes a group, if it exists. A consumer that was dropped after an error or Ctrl-C leaves in
/// the background, so this waits for the group to become empty.
pub(super) async fn delete_group(client: &Client, group: &str) -> Result<(), Failure> {
    let deadline = Instant::now() + LEAVE_TIMEOUT;
    loop {
        let Err(err) = client.admin().delete_group(group).await else { return Ok(()) };
        match err.code() {
            Some(ErrorCode::GroupIdNotFound) => return Ok(()),
            Some(ErrorCode::NonEmptyGroup) if Instant::now() < deadline => sleep(GROUP_CHECK).await,
            _ => return Err(err.into()),
        }
    }
}

impl Records {
    pub(super) fn iter(&self) -> Box<dyn Iterator<Item = &ReadRecord> + '_> {
        match self {
            Self::Read(records) => Box::new(records.iter()),
            Self::Consumed(records) => Box::new(records.iter().map(|record| &**record)),
        }
    }
}

fn failed(err: impl std::error::Error + 'static) -> Failure {
    Failure::new(format!("cannot consume the topic: {}", with_sources(&err)))
}
