//! Offset lookups that several commands share.

mod compacted;
mod last_records;

use tidelog_client::Client;
use tidelog_client::admin::{ListedOffset, OffsetAt};
use tidelog_types::{Offset, TopicPartition};

use crate::Failure;
pub use compacted::compacted_topics;
pub use last_records::last_records;

/// Looks up one offset in each partition, in the order of `partitions`. `at` selects which, such as
/// the earliest or the latest.
///
/// # Errors
/// If the lookup fails for any partition.
pub async fn list(
    client: &Client,
    partitions: &[TopicPartition],
    at: OffsetAt,
) -> Result<Vec<Offset>, Failure> {
    Ok(look_up(client, partitions, at).await?.iter().map(|listed| listed.offset).collect())
}

/// Like [`list`], with everything that the brokers report.
pub async fn look_up(
    client: &Client,
    partitions: &[TopicPartition],
    at: OffsetAt,
) -> Result<Vec<ListedOffset>, Failure> {
    let items = partitions.iter().map(|partition| (partition.clone(), at));
    let mut offsets = Vec::with_capacity(partitions.len());
    for (partition, listed) in client.admin().list_offsets(items).await {
        let listed = listed.map_err(|error| {
            Failure::from(error).at(|message| format!("offsets of {partition}: {message}"))
        })?;
        offsets.push(listed);
    }
    Ok(offsets)
}
