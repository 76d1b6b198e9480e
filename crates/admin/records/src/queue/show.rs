//! `tidelog queue list` and `describe`.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use serde::Serialize;
use tidelog_client::Client;
use tidelog_client::queue::{Queue, QueueProgress, QueueSummary};
use tidelog_terminal::moment::now;
use tidelog_terminal::{Column, Failure, Globals, Page, or_dash, plural, warn};
use tidelog_text::format_millis;
use tidelog_types::queue::DropReason;

/// How many queues `list` describes at once.
const DESCRIBES_IN_FLIGHT: usize = 16;

/// A queue's name and settings.
#[derive(Debug, Serialize)]
pub(super) struct Definition {
    queue: String,
    namespace: String,
    topic: String,
    group: String,
    partition_count: u32,
    owns_topic: bool,
    /// Why the topic can delete unfinished records, if it can.
    unprotected_reason: Option<String>,
    lease_ms: u128,
    delivery_limit: Option<u64>,
    backoff_min_ms: u128,
    backoff_max_ms: u128,
    ordered: bool,
    priority_max: u8,
    ttl_ms: Option<u128>,
    dead_letter_queue: Option<String>,
    dedup_window_ms: Option<u128>,
}

/// The unfinished records of a queue, or of one of its partitions.
#[derive(Debug, Serialize)]
struct Counts {
    ready: u64,
    /// If this is lower, `ready` is an upper bound.
    ready_min: u64,
    leased: u64,
    delayed: u64,
    dying: u64,
    oldest_seconds: Option<i64>,
    /// The records that were given up without an ack or a dead letter, by reason.
    dropped: BTreeMap<String, u64>,
    set_aside: u64,
    misplaced: u64,
}

#[derive(Debug, Serialize)]
struct Listed {
    #[serde(flatten)]
    definition: Definition,
    /// Absent if the queue could not be described.
    counts: Option<Counts>,
}

#[derive(Debug, Serialize)]
struct Described {
    #[serde(flatten)]
    definition: Definition,
    counts: Counts,
    partitions: Vec<Partition>,
}

#[derive(Debug, Serialize)]
struct Partition {
    partition: u32,
    #[serde(flatten)]
    counts: Counts,
    start_offset: u64,
    dead_letter_error: Option<String>,
    set_aside_records: Vec<SetAside>,
}

#[derive(Debug, Serialize)]
struct SetAside {
    offset: u64,
    reason: String,
}

const LISTED_COLUMNS: &[Column] = &[
    Column::text("QUEUE"),
    Column::text("NAMESPACE"),
    Column::text("TOPIC"),
    Column::number("READY"),
    Column::number("LEASED"),
    Column::number("DELAYED"),
    Column::number("OLDEST-SECONDS"),
];

const PARTITION_COLUMNS: &[Column] = &[
    Column::number("PARTITION"),
    Column::number("READY"),
    Column::number("LEASED"),
    Column::number("DELAYED"),
    Column::number("OLDEST-SECONDS"),
    Column::number("START"),
];

const DROP_COLUMNS: &[Column] = &[Column::text("DROPPED"), Column::number("RECORDS")];

pub(super) async fn list(globals: &Globals, client: &Client) -> Result<(), Failure> {
    let describe = |summary: QueueSummary| async move {
        let described =
            client.queue(&summary.name).in_namespace(&summary.namespace).describe().await;
        if let Err(error) = &described {
            warn(
                globals.color(),
                &format!("cannot count the records of queue {}: {error}", summary.name),
            );
        }
        Listed {
            definition: summary.into(),
            counts: described.ok().map(|it| Counts::of(&it.partitions)),
        }
    };
    let queues = stream::iter(client.list_queues().await?);
    let listed: Vec<_> = queues.map(describe).buffered(DESCRIBES_IN_FLIGHT).collect().await;
    let cells = |Listed { definition, counts }: &Listed| {
        let namespace = or_dash(Some(&definition.namespace).filter(|it| !it.is_empty()));
        let counts = counts.as_ref().map_or_else(|| ["-"; 4].map(str::to_owned), Counts::cells);
        [definition.queue.clone(), namespace, definition.topic.clone()]
            .into_iter()
            .chain(counts)
            .collect()
    };
    Ok(globals.output().table("queue.list", &listed, LISTED_COLUMNS, cells)?)
}

pub(super) async fn describe(globals: &Globals, queue: &Queue) -> Result<(), Failure> {
    let description = queue.describe().await?;
    let partition = |(partition, progress): (u32, &QueueProgress)| Partition {
        partition,
        counts: Counts::of(std::slice::from_ref(progress)),
        start_offset: progress.start.0,
        dead_letter_error: progress.dead_letter_error.clone(),
        set_aside_records: (progress.set_aside.iter())
            .map(|(offset, reason)| SetAside { offset: offset.0, reason: reason.clone() })
            .collect(),
    };
    let described = Described {
        definition: description.summary.into(),
        counts: Counts::of(&description.partitions),
        partitions: (0..).zip(&description.partitions).map(partition).collect(),
    };
    Ok(globals.output().item("queue.describe", &described, |_| described.page())?)
}

impl Described {
    fn page(&self) -> Page {
        let row = |it: &Partition| {
            let first = std::iter::once(it.partition.to_string());
            first.chain(it.counts.cells()).chain([it.start_offset.to_string()]).collect()
        };
        let mut page = Page::new()
            .properties(self.definition.properties())
            .table(PARTITION_COLUMNS, self.partitions.iter().map(row));
        let Counts { ready, ready_min, dropped, misplaced, .. } = &self.counts;
        if !dropped.is_empty() {
            page = page.table(DROP_COLUMNS, dropped.iter().map(drop_cells));
        }
        if ready_min < ready {
            page = page.sentence(format!(
                "READY is an estimate: {ready_min} to {ready} records wait, and the other offsets can \
                 be transaction markers or aborted, delayed or compacted records"
            ));
        }
        if *misplaced > 0 {
            page = page.sentence(format!(
                "warning: {} arrived in another partition than their key's, and can overtake others: \
                 give all producers the murmur2 partitioner",
                plural(*misplaced, "record")
            ));
        }
        for Partition { partition, dead_letter_error, set_aside_records, .. } in &self.partitions {
            for SetAside { offset, reason } in set_aside_records {
                let line =
                    format!("offset {offset} of partition {partition} is set aside: {reason}");
                page = page.verdict(false, line);
            }
            if let Some(error) = dead_letter_error {
                page = page.verdict(
                    false,
                    format!("partition {partition} cannot write its dead letters: {error}"),
                );
            }
        }
        page
    }
}

fn drop_cells((reason, records): (&String, &u64)) -> Vec<String> {
    let is_estimate = DropReason::from_name(reason).is_some_and(DropReason::is_estimated);
    vec![reason.clone(), format!("{}{records}", if is_estimate { "up to " } else { "" })]
}

impl Counts {
    fn of(partitions: &[QueueProgress]) -> Self {
        let sum = |count: fn(&QueueProgress) -> u64| partitions.iter().map(count).sum();
        let oldest = partitions.iter().filter_map(|it| it.oldest).min();
        let mut dropped = BTreeMap::new();
        for (reason, records) in partitions.iter().flat_map(|partition| &partition.drops) {
            *dropped.entry(reason.clone()).or_default() += records;
        }
        Self {
            dropped,
            set_aside: sum(|it| it.set_aside_count),
            misplaced: sum(|it| it.misplaced),
            ready: sum(|it| it.ready),
            ready_min: sum(|it| it.ready_min),
            leased: sum(|it| it.leased),
            delayed: sum(|it| it.delayed),
            dying: sum(|it| it.dying),
            oldest_seconds: oldest.map(|time| now().0.saturating_sub(time.0).max(0) / 1_000),
        }
    }

    fn cells(&self) -> [String; 4] {
        [
            self.ready.to_string(),
            self.leased.to_string(),
            self.delayed.to_string(),
            or_dash(self.oldest_seconds),
        ]
    }
}

impl Definition {
    pub(super) fn properties(&self) -> [(&'static str, String); 13] {
        let millis = |ms: Option<u128>| or_dash(ms.map(|ms| format_millis(ms as u64)));
        let protected = match &self.unprotected_reason {
            Some(reason) => format!("no, it can lose unfinished records: {reason}"),
            None => "yes".to_owned(),
        };
        [
            ("queue", self.queue.clone()),
            ("topic", self.topic.clone()),
            ("partitions", self.partition_count.to_string()),
            ("group in ACLs", self.group.clone()),
            ("lease", millis(Some(self.lease_ms))),
            ("delivery limit", or_dash(self.delivery_limit)),
            (
                "backoff",
                [self.backoff_min_ms, self.backoff_max_ms].map(Some).map(millis).join(" to "),
            ),
            ("ordered", if self.ordered { "yes" } else { "no" }.to_owned()),
            (
                "priorities",
                or_dash((self.priority_max > 0).then(|| format!("0 to {}", self.priority_max))),
            ),
            ("TTL", millis(self.ttl_ms)),
            ("dead-letter queue", or_dash(self.dead_letter_queue.as_ref())),
            ("deduplication window", millis(self.dedup_window_ms)),
            ("protected", protected),
        ]
    }
}

impl From<QueueSummary> for Definition {
    fn from(summary: QueueSummary) -> Self {
        let settings = summary.settings;
        Self {
            queue: summary.name,
            namespace: summary.namespace,
            topic: summary.topic.to_string(),
            group: summary.group,
            partition_count: summary.partitions,
            owns_topic: summary.owns_topic,
            unprotected_reason: summary.unprotected_reason,
            lease_ms: settings.lease.as_millis(),
            delivery_limit: settings.delivery_limit,
            backoff_min_ms: settings.backoff_min.as_millis(),
            backoff_max_ms: settings.backoff_max.as_millis(),
            ordered: settings.ordered,
            priority_max: settings.priority_max,
            ttl_ms: settings.ttl.as_ref().map(Duration::as_millis),
            dead_letter_queue: settings.dead_letter_queue,
            dedup_window_ms: settings.dedup_window.as_ref().map(Duration::as_millis),
        }
    }
}
