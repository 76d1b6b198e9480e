//! Exports the queues of a topic, and converts their saved form.

use tidelog_client::queue::{Checkpoint, Lane, QueueSummary, Unfinished};
use tidelog_client::{Client, ErrorCode};
use tidelog_terminal::names::label;
use tidelog_terminal::{Failure, Globals, plural, warn};
use tidelog_types::queue::PROTECTION_CONFIG;
use tidelog_types::{Offset, PartitionId, Timestamp};

use super::format::{Head, SavedEntry, SavedLane, SavedProgress, SavedQueue};
use super::positions::Positions;

/// The `max.message.bytes` of every topic that was created for a queue.
const QUEUE_TOPIC_BYTES_MAX: &str = "4227072";

/// Returns the queues on a topic. Warns about each one that the backup cannot hold in full.
pub(super) async fn export(
    globals: &Globals,
    client: &Client,
    head: &Head,
) -> Result<Vec<SavedQueue>, Failure> {
    let listed = client.list_queues().await?;
    let mut saved = Vec::new();
    for queue in listed.iter().filter(|queue| queue.topic.as_str() == head.topic) {
        let name = label(&queue.name, &queue.namespace);
        match export_queue(client, queue, head.partitions).await {
            Ok(Some((queue, 0))) => saved.push(queue),
            Ok(Some((queue, hidden))) => {
                let exchanges = plural(hidden, "exchange");
                let text = format!("the backup leaves out {exchanges} of queue {name}");
                warn(globals.color(), &format!("{text}: you may not describe them"));
                saved.push(queue);
            }
            Ok(None) => {}
            // The queue was deleted since it was listed.
            Err(failure) if failure.is(ErrorCode::ResourceNotFound) => {}
            Err(failure) => return Err(failure.at(|why| format!("queue {name}: {why}"))),
        }
    }
    Ok(saved)
}

/// Also returns the number of exchanges that are left out. An exclusive queue is not exported.
async fn export_queue(
    client: &Client,
    summary: &QueueSummary,
    partitions: u32,
) -> Result<Option<(SavedQueue, u32)>, Failure> {
    let (name, namespace) = (summary.name.clone(), summary.namespace.clone());
    let queue = client.queue(&name).in_namespace(&namespace);
    let mut saved =
        SavedQueue { name, namespace, definition: String::new(), partitions: Vec::new() };
    let mut hidden_exchanges = 0;
    for partition in (0..partitions).map(PartitionId) {
        let Some(exported) = queue.export(partition).await? else { return Ok(None) };
        saved.definition = exported.definition;
        saved.partitions.push(SavedProgress::of(&exported.checkpoint));
        hidden_exchanges = exported.hidden_exchanges;
    }
    Ok(Some((saved, hidden_exchanges)))
}

/// Gives `queue.protection` to a queue's topic that was exported before that config existed, and turns it
/// off for a compacted topic with queues, which would refuse them.
pub(super) fn protect_earlier_topic(head: &mut Head) {
    let has = |key: &str, value: &str| head.configs.get(key).is_some_and(|own| own == value);
    if head.tidelog_backup == 1
        && has("max.message.bytes", QUEUE_TOPIC_BYTES_MAX)
        && has("cleanup.policy", "delete")
    {
        head.configs.insert(PROTECTION_CONFIG.to_owned(), "true".to_owned());
    }
    if head.configs.get("cleanup.policy").is_some_and(|policy| policy.contains("compact"))
        && head.queues.iter().any(|queue| !queue.namespace.starts_with("share:"))
    {
        head.configs.insert(PROTECTION_CONFIG.to_owned(), "false".to_owned());
    }
}

impl SavedQueue {
    /// Whether each partition has a progress, with offsets that ascend.
    pub(super) fn is_valid(&self, partitions: u32) -> bool {
        let ascends = |progress: &SavedProgress| {
            let offsets = progress.unfinished.iter().map(|entry| entry.offset);
            offsets.chain([progress.next, i64::MAX as u64]).is_sorted_by(|low, high| low < high)
                && progress.lanes.is_sorted_by(|low, high| low.priority < high.priority)
                && progress.lanes.iter().all(|lane| lane.next <= progress.next)
        };
        self.partitions.len() == partitions as usize && self.partitions.iter().all(ascends)
    }

    /// Registers the offsets that [`SavedProgress::translate`] asks for.
    pub(super) fn add_offsets_to(&self, positions: &mut Positions) {
        for (partition, progress) in (0..).zip(&self.partitions) {
            let offsets =
                progress.unfinished.iter().flat_map(|entry| [entry.offset, entry.offset + 1]);
            offsets
                .chain(progress.lanes.iter().map(|lane| lane.next))
                .chain([progress.next])
                .for_each(|offset| positions.add_commit(partition, offset));
        }
    }
}

impl SavedProgress {
    fn of(checkpoint: &Checkpoint) -> Self {
        let save = |record: &Unfinished| SavedEntry {
            offset: record.offset.0,
            deliveries: record.deliveries,
            failures: record.failures,
            due_ms: record.due.map(|due| due.0),
        };
        let save_lane = |lane: &Lane| SavedLane {
            priority: lane.priority,
            next: lane.next.0,
            records_max: lane.records_max,
        };
        Self {
            next: checkpoint.next.0,
            lanes: checkpoint.lanes.iter().map(save_lane).collect(),
            unfinished: checkpoint.unfinished.iter().map(save).collect(),
        }
    }

    /// Converts to the offsets of the imported topic. Leaves out the records that the backup lacks,
    /// because their new offsets belong to other records.
    pub(super) fn translate(&self, moved: impl Fn(u64) -> u64) -> Checkpoint {
        let saved =
            self.unfinished.iter().filter(|entry| moved(entry.offset) < moved(entry.offset + 1));
        let restore = |entry: &SavedEntry| {
            let mut record = Unfinished::new(Offset(moved(entry.offset)));
            record.deliveries = entry.deliveries;
            record.failures = entry.failures;
            record.due = entry.due_ms.map(Timestamp);
            record
        };
        let mut checkpoint =
            Checkpoint::new(Offset(moved(self.next)), saved.map(restore).collect());
        let restore =
            |lane: &SavedLane| Lane::new(lane.priority, Offset(moved(lane.next)), lane.records_max);
        checkpoint.lanes = self.lanes.iter().map(restore).collect();
        checkpoint
    }
}
