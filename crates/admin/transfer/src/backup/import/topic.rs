//! The topic of an import: either new, or left by an interrupted import.

use tidelog_client::admin::{NewTopic, OffsetAt};
use tidelog_client::{Error, ErrorCode};
use tidelog_terminal::connection::{describe_current, offsets};
use tidelog_terminal::{Failure, plural};
use tidelog_types::TopicName;
use tidelog_types::partitioner::KEY_HASH_CONFIG;
use tidelog_types::queue::PROTECTION_CONFIG;

use super::Import;
use crate::backup::destination::{accepted, create_lenient, restore_configs};
use crate::backup::stored;

/// Checks that the import can proceed. Returns the number of records that an interrupted import left
/// in each partition, or `None` if the topic does not exist.
///
/// # Errors
/// Fails if the topic exists and `--resume` was not given or the topic does not match the file.
pub(super) async fn find(import: &Import<'_>) -> Result<Option<Vec<u64>>, Failure> {
    let Import { client, args, topic: name, .. } = *import;
    let info = match describe_current(client, name).await {
        Err(Error::UnknownTopic { .. }) => {
            check(import).await?;
            return Ok(None);
        }
        info => info?,
    };
    if !args.resume {
        return Err(Failure::new(format!("topic {name} already exists")).next_step(
            "nothing was written: choose another name with --into, or pass --resume to continue \
             an interrupted import of this file",
        ));
    }
    count_imported(import, info.partitions.len()).await.map(Some)
}

/// Returns the number of records in each partition of the existing topic, which has `count`
/// partitions. Fails if the topic cannot be the result of an interrupted import of this file.
async fn count_imported(import: &Import<'_>, count: usize) -> Result<Vec<u64>, Failure> {
    let Import { client, contents, topic: name, .. } = *import;
    let wanted = contents.end.partitions.len();
    if count != wanted {
        return Err(not_resumable(
            name,
            &format!("it has {}, but the file has {wanted}", plural(count as u64, "partition")),
        ));
    }
    let partitions = stored::partitions(name, count);
    let starts = offsets::list(client, &partitions, OffsetAt::Earliest).await?;
    let ends = offsets::list(client, &partitions, OffsetAt::Latest).await?;
    let bounds = starts.iter().zip(&ends).zip(&contents.end.partitions);
    for ((start, end), partition) in bounds {
        let (number, records) = (partition.partition, partition.records());
        if start.0 > 0 {
            return Err(not_resumable(
                name,
                &format!("partition {number} begins at offset {start} instead of 0"),
            ));
        }
        if end.0 > records {
            let holds =
                format!("partition {number} holds {end} records, but the file has {records}");
            return Err(not_resumable(name, &holds));
        }
    }
    Ok(ends.into_iter().map(|end| end.0).collect())
}

/// The error for an existing topic that is not a partial import of this file.
pub(super) fn not_resumable(name: &TopicName, why: &str) -> Failure {
    Failure::new(format!("topic {name} is not a partial import of this file: {why}"))
        .next_step("nothing was written: choose another name with --into")
}

/// Creates the topic with temporary config overrides, which let it accept and retain every record
/// of the backup until the import is complete.
pub(super) async fn create(import: &Import<'_>) -> Result<(), Failure> {
    create_lenient(import.client, import.topic, new_topic(import), &import.contents.head.configs)
        .await
}

/// Applies the file's configs that its queues depend on. They must be set before the queues exist.
pub(super) async fn prepare_for_queues(import: &Import<'_>) -> Result<(), Failure> {
    let mut configs = accepted(&import.contents.head.configs);
    configs.retain(|key, _| [KEY_HASH_CONFIG, PROTECTION_CONFIG].contains(&key.as_str()));
    if !configs.is_empty() {
        let changes = Vec::from_iter(configs.into_iter().map(|(key, value)| (key, Some(value))));
        import.client.admin().alter_configs(import.topic, changes).await?;
    }
    Ok(())
}

/// Replaces the temporary overrides with the configs from the file.
pub(super) async fn complete(import: &Import<'_>) -> Result<(), Failure> {
    restore_configs(import.client, import.topic, &import.contents.head.configs).await
}

/// Asks the cluster whether it would accept the topic with the backup's configs, without creating
/// the topic.
pub(crate) async fn check(import: &Import<'_>) -> Result<(), Failure> {
    let name = import.topic;
    for (_, checked) in import.client.admin().check_topics([new_topic(import)]).await? {
        let refused = |error| {
            let failure = Failure::from(error).at(|why| format!("topic {name}: {why}"));
            let replicas = failure.is(ErrorCode::InvalidReplicationFactor);
            failure.next_step(match replicas {
                true => "nothing was written: set the replication factor with -r",
                false => "nothing was written",
            })
        };
        checked.map_err(refused)?;
    }
    Ok(())
}

pub(crate) fn new_topic(import: &Import<'_>) -> NewTopic {
    let (args, head) = (import.args, &import.contents.head);
    let new = NewTopic::new(import.topic.clone())
        .partitions(head.partitions)
        .replication_factor(args.replication_factor.unwrap_or(head.replication_factor));
    accepted(&head.configs).iter().fold(new, |new, (key, value)| new.config(key, value))
}
