//! Reads back the records of a run and compares them with the acks.

use std::time::Duration;

use crc32c::crc32c;
use tidelog_client::{Client, Offset, PartitionId, Position, ReadRecord, Reader, Until};
use tidelog_terminal::{Failure, with_sources};

use super::progress::{Counter, with_progress};
use super::topic::Topic;
use crate::audit::mix;

/// How long to wait for the next batch before failing.
pub(super) const READ_TIMEOUT: Duration = Duration::from_secs(60);

/// The record count and checksum of one partition. Each record's offset and CRC-32C are hashed
/// together, and the checksum is the sum of those hashes. Records can therefore be added in any
/// order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Sum {
    records: u64,
    checksum: u64,
}

/// The record count and checksum of each partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Sums(Vec<Sum>);

impl Sums {
    pub(super) fn new(partitions: u32) -> Self {
        Self(vec![Sum::default(); partitions as usize])
    }

    pub(super) fn add(&mut self, other: &Self) {
        for (sum, other) in self.0.iter_mut().zip(&other.0) {
            sum.records += other.records;
            sum.checksum = sum.checksum.wrapping_add(other.checksum);
        }
    }

    /// Adds a record to its partition's count and checksum.
    pub(super) fn note(&mut self, partition: PartitionId, offset: Offset, value: &[u8]) {
        // Ignore an unknown partition. That should not happen, since the reader only reads the
        // partitions that the benchmark wrote to.
        let Some(sum) = self.0.get_mut(partition.0 as usize) else { return };
        // Hash the offset with the value, so that swapping two values changes the sum.
        let placed = mix(mix(offset.0) ^ u64::from(crc32c(value)));
        sum.records += 1;
        sum.checksum = sum.checksum.wrapping_add(placed);
    }

    /// Compares the record counts and checksums of the acked records (`self`) with those of the
    /// records read back (`read`). Describes the difference, or returns `None` if they match.
    fn difference(&self, read: &Self) -> Option<String> {
        let mut differ =
            (0..).zip(self.0.iter().zip(&read.0)).filter(|(_, (own, read))| own != read);
        let (partition, (written, read)) = differ.next()?;
        let others = match differ.count() {
            0 => String::new(),
            more => format!(", and {more} more partitions differ"),
        };
        Some(format!(
            "partition {partition} holds {} records with checksum {:016x}, but {} were written \
             with checksum {:016x}{others}",
            read.records, read.checksum, written.records, written.checksum
        ))
    }
}

/// Reads each partition from its offset in `starts`, and compares the record counts and checksums
/// with `written`. Returns a description of any difference.
pub(super) async fn verify(
    client: &Client,
    topic: &Topic,
    starts: Vec<Offset>,
    written: &Sums,
) -> Result<Option<String>, Failure> {
    let counter = Counter::default();
    let total = written.0.iter().map(|sum| sum.records).sum();
    let read = async {
        let starts = (0..).zip(starts.into_iter().map(Position::Offset));
        let mut reader = read_to_end(client, topic, starts).await?;
        let mut sums = Sums::new(topic.partitions);
        while let Some(records) = next_batch(&mut reader).await? {
            counter.add(records.len() as u64, bytes_of(&records));
            for record in records {
                let value = record.value.as_deref().unwrap_or_default();
                sums.note(record.partition, record.offset, value);
            }
        }
        Ok::<_, Failure>(sums)
    };
    let read = with_progress("verifying", total, &counter, read).await?;
    Ok(written.difference(&read))
}

/// Creates a reader that reads the given partitions from their positions to their current ends.
pub(super) async fn read_to_end(
    client: &Client,
    topic: &Topic,
    starts: impl Iterator<Item = (u32, Position)>,
) -> Result<Reader, Failure> {
    let reader = starts.fold(client.reader().until(Until::End), |reader, (partition, start)| {
        reader.partition(topic.name.clone(), PartitionId(partition), start)
    });
    Ok(reader.build().await?)
}

/// Returns the reader's next batch, or `None` at the end. Fails if no records arrive in time.
pub(super) async fn next_batch(reader: &mut Reader) -> Result<Option<Vec<ReadRecord>>, Failure> {
    let batch = reader.recv_batch(usize::MAX, READ_TIMEOUT).await;
    let batch = batch
        .map_err(|err| Failure::new(format!("cannot read the topic: {}", with_sources(&err))))?;
    if batch.as_ref().is_some_and(Vec::is_empty) {
        return Err(Failure::new(format!(
            "no records were received for {} s",
            READ_TIMEOUT.as_secs()
        )));
    }
    Ok(batch)
}

/// Returns the total size of the records' values.
pub(super) fn bytes_of(records: &[ReadRecord]) -> u64 {
    let value = |record: &ReadRecord| record.value.as_ref().map_or(0, |v| v.len());
    records.iter().map(value).sum::<usize>() as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sums(records: &[(u32, u64, &str)]) -> Sums {
        let mut sums = Sums::new(2);
        for (partition, offset, value) in records {
            sums.note(PartitionId(*partition), Offset(*offset), value.as_bytes());
        }
        sums
    }

    const WRITTEN: &[(u32, u64, &str)] = &[(0, 0, "a"), (0, 1, "b"), (1, 0, "a")];

    #[test]
    fn what_was_written_in_any_order_does_not_differ() {
        let read = sums(&[(0, 1, "b"), (1, 0, "a"), (0, 0, "a")]);
        assert_eq!(sums(WRITTEN).difference(&read), None);
    }

    #[test]
    fn what_is_lost_repeated_swapped_or_changed_differs() {
        for (fault, read) in [
            ("lost", &[(0, 0, "a"), (0, 1, "b")][..]),
            ("repeated", &[(0, 0, "a"), (0, 1, "b"), (0, 2, "b"), (1, 0, "a")]),
            ("swapped", &[(0, 0, "b"), (0, 1, "a"), (1, 0, "a")]),
            ("in another partition", &[(0, 0, "a"), (1, 1, "b"), (1, 0, "a")]),
            ("changed", &[(0, 0, "a"), (0, 1, "c"), (1, 0, "a")]),
        ] {
            assert!(sums(WRITTEN).difference(&sums(read)).is_some(), "{fault}");
        }
    }

    #[test]
    fn the_line_names_the_first_partition_and_counts_the_others() {
        let line = sums(WRITTEN).difference(&sums(&[])).unwrap();
        assert!(line.starts_with("partition 0 holds 0 records"), "{line}");
        assert!(line.ends_with("and 1 more partitions differ"), "{line}");
    }

    #[test]
    fn sums_of_clients_add_up() {
        let mut all = sums(&WRITTEN[..1]);
        all.add(&sums(&WRITTEN[1..]));
        assert_eq!(all, sums(WRITTEN));
    }
}
