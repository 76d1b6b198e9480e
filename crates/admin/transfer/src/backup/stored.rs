//! Reads and checksums the records of a topic in the cluster.

use tidelog_client::{Client, Position, Until};
use tidelog_terminal::Failure;
use tidelog_terminal::record::bounded::BoundedReader;
use tidelog_terminal::record::conversion::consumed;
use tidelog_types::{Offset, PartitionId, TopicName, TopicPartition};

use super::progress::Progress;
use super::sums::Sums;

/// Creates a reader that reads each partition in `ranges` from its start position up to its end
/// offset.
pub(super) async fn reader(
    client: &Client,
    ranges: impl IntoIterator<Item = (TopicPartition, Position, Offset)>,
) -> Result<BoundedReader, Failure> {
    // Make the reader also stop at the end of the log. If a partition's range holds no records, the
    // reader would otherwise wait forever for a record that reaches the range's end offset.
    let mut reader = client.reader().until(Until::End);
    let mut ends = Vec::new();
    for (partition, start, end) in ranges {
        reader = reader.partition(&partition.topic, partition.partition, start);
        ends.push((partition, end));
    }
    Ok(BoundedReader::new(reader.build().await?, Some(ends)))
}

/// Reads the topic from offset 0 and computes each partition's checksum. `counts` gives the number
/// of records to read per partition, and `what` labels the progress bar.
pub(super) async fn sums(
    client: &Client,
    topic: &TopicName,
    counts: &[u64],
    what: &'static str,
) -> Result<Sums, Failure> {
    let ranges = partitions(topic, counts.len()).into_iter().zip(counts);
    let ranges = ranges.map(|(partition, count)| (partition, Position::Earliest, Offset(*count)));
    let mut reader = reader(client, ranges).await?;
    let mut progress = Progress::new(what, counts.iter().sum());
    let mut sums = Sums::default();
    while let Some(record) = reader.recv().await? {
        let added = sums.add(&consumed(record));
        added.map_err(|offset| {
            Failure::new(format!("offsets of {topic} went backwards: expected at least {offset}"))
        })?;
        progress.step();
    }
    Ok(sums)
}

/// The names of all partitions of a topic.
pub(super) fn partitions(topic: &TopicName, count: usize) -> Vec<TopicPartition> {
    let named = |partition| TopicPartition { topic: topic.clone(), partition };
    // The cast is safe because partition counts are 32-bit.
    (0..count as u32).map(PartitionId).map(named).collect()
}
