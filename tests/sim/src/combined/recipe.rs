//! The features that one seed combines, and the set-up of its topics and queues.

use std::time::Duration;

use serde_json::json;
use tidelog_client::admin::NewTopic;
use tidelog_client::queue::{Checkpoint, NewQueue};
use tidelog_client::{Error, ErrorCode, Offset, PartitionId, TopicName};
use tidelog_types::queue::DEAD_LETTER_HEADER_BYTES;
use tokio::time::sleep;

use super::{DEAD_MIXED, LEASE, MIXED, Mix};
use crate::dice::Dice;
use crate::faults::{CLOCK_JUMP_MAX, Kind};
use crate::plan::Plan;
use crate::workload::{Failure, LOOK};

/// The queue's TTL. No run lasts that long, but some records carry an older timestamp.
pub(super) const TTL: Duration = Duration::from_secs(4 * 24 * 60 * 60);

/// The length limit of a queue whose writers stay below it.
pub(super) const RESPECTED_LENGTH: usize = 24;

/// The highest priority of a queue that has them. Some messages have a higher one.
pub(super) const PRIORITY_MAX: u8 = 3;

/// A second queue on the topic.
pub(super) const SIDE: &str = "mixed.side";

#[derive(Clone, Copy, Debug)]
pub(super) struct Recipe {
    pub(super) origin: Origin,
    pub(super) cleanup: Cleanup,
    pub(super) length: Length,
    pub(super) dead_letters: DeadLetters,
    pub(super) partitions: u32,
    pub(super) is_ordered: bool,
    /// The highest priority, or 0.
    pub(super) priority_max: u8,
    /// Whether the length limit is in bytes.
    pub(super) limits_bytes: bool,
    /// How far the clock jumps of the plan can move a deadline.
    pub(super) clock_error: Duration,
}

/// How the queue and its topic came to be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Origin {
    /// They were created together.
    Together,
    /// The queue was then deleted and declared again, while another queue kept the topic.
    Redeclared,
    /// The topic existed, and already had records if it is protected.
    TopicFirst,
    /// The queue was imported.
    Restored,
}

/// What deletes records from the topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cleanup {
    /// A short retention, under `queue.protection`.
    Protected,
    Trims,
    Compaction,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Length {
    Unlimited,
    /// The writers keep fewer messages in the queue than its limit, but abort more.
    Respected,
    Exceeded,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DeadLetters {
    Kept,
    Discarded,
    /// The dead-letter topic refuses large records until the end.
    TooLarge,
}

impl Recipe {
    pub(super) fn draw(plan: &Plan) -> Self {
        use {Cleanup::*, DeadLetters::*, Length::*, Origin::*};
        let mut dice = Dice::new(plan.seed, "recipe");
        let origin = dice.pick(&[Together, Redeclared, TopicFirst, Restored, Restored]);
        // Only an import gives a client of the Rust API a length limit.
        let length = dice.pick(&[Unlimited, Respected, Respected, Exceeded]);
        let length = if origin == Restored { length } else { Unlimited };
        let cleanup = dice.pick(&[Protected, Protected, Trims, Compaction]);
        let is_unprotected = matches!(origin, TopicFirst | Restored) && length != Respected;
        let jumps = plan.faults.iter().filter(|fault| fault.kind == Kind::ClockJump).count();
        // An ordered queue has no lanes.
        let mut lanes = Dice::new(plan.seed, "lanes");
        let has_lanes = lanes.percent(50);
        let limits_bytes = has_lanes && length != Unlimited && lanes.percent(60);
        let has_priorities = has_lanes && (!limits_bytes || lanes.percent(50));
        Self {
            origin,
            cleanup: if is_unprotected { cleanup } else { Protected },
            length,
            dead_letters: dice.pick(&[Kept, Kept, Discarded, TooLarge]),
            partitions: dice.within(1..3) as u32,
            is_ordered: dice.percent(50) && !has_lanes,
            priority_max: if has_priorities { PRIORITY_MAX } else { 0 },
            limits_bytes,
            clock_error: CLOCK_JUMP_MAX * jumps as u32,
        }
    }

    pub(super) fn has_key_hash(self) -> bool {
        self.is_ordered && self.partitions > 1
    }

    /// The topic's `max.message.bytes`. A dead letter may exceed its own topic's limit by the room for
    /// its headers, so only a larger record can be too large for it.
    pub(super) fn batch_bytes_max(self) -> usize {
        match self.dead_letters {
            DeadLetters::TooLarge => DEAD_LETTER_HEADER_BYTES + 4_000,
            _ => 2_000,
        }
    }

    /// A repeated send would count twice against the length limit.
    pub(super) fn dedup_window(self) -> Option<Duration> {
        (self.length == Length::Respected).then_some(Duration::from_secs(3_600))
    }

    /// Whether the queue may give up records for this reason.
    pub(super) fn allows_drops(self, reason: &str) -> bool {
        let discards = self.dead_letters == DeadLetters::Discarded;
        match reason {
            "rejected" | "expired" => discards,
            "maxlen" => discards && self.length == Length::Exceeded,
            "deleted" => self.cleanup == Cleanup::Trims,
            "compacted" => self.cleanup == Cleanup::Compaction,
            "duplicate" => self.dedup_window().is_some(),
            _ => false,
        }
    }

    fn topic_configs(self) -> Vec<(&'static str, String)> {
        let mut configs = match self.cleanup {
            Cleanup::Protected => vec![("queue.protection", "true"), ("retention.bytes", "4096")],
            Cleanup::Trims => vec![("retention.ms", "-1")],
            Cleanup::Compaction => {
                vec![
                    ("cleanup.policy", "compact"),
                    ("min.cleanable.dirty.ratio", "0.01"),
                    ("queue.protection", "false"),
                ]
            }
        };
        configs.push(("segment.bytes", "4096"));
        // An ordered queue sets the hash by itself, unless it comes from a backup.
        let names_hash = self.has_key_hash() && self.origin == Origin::Restored;
        configs.extend(names_hash.then_some(("key.hash", "murmur2")));
        let configs = configs.into_iter().map(|(name, value)| (name, value.to_owned()));
        configs.chain([("max.message.bytes", self.batch_bytes_max().to_string())]).collect()
    }

    fn new_queue(self, replicas: u32) -> NewQueue {
        let new = NewQueue::new().partitions(self.partitions).replication_factor(replicas);
        let new = new.ordered(self.is_ordered).lease(LEASE).delivery_limit(0).ttl(TTL);
        let new = new.backoff_min(LOOK).backoff_max(LEASE).priority_max(self.priority_max);
        if self.dead_letters == DeadLetters::Discarded { new.discard_dead_letters() } else { new }
    }

    /// The same queue as a backup has it.
    pub(super) fn definition(self) -> serde_json::Value {
        let length_max = match self.length {
            Length::Unlimited => None,
            Length::Respected => Some(RESPECTED_LENGTH),
            Length::Exceeded => Some(8),
        };
        // Few enough records of any size respect the limit, but a few small ones exceed it.
        let record_bytes =
            if self.length == Length::Respected { self.batch_bytes_max() } else { 20 };
        let bytes_max = length_max.filter(|_| self.limits_bytes).map(|max| max * record_bytes);
        let length_max = length_max.filter(|_| !self.limits_bytes);
        let keeps_letters = self.dead_letters != DeadLetters::Discarded;
        json!({
            "owns_topic": false, "lease_ms": LEASE.as_millis(), "ordered": self.is_ordered,
            "backoff_min_ms": LOOK.as_millis(), "backoff_max_ms": LEASE.as_millis(),
            "ttl_ms": TTL.as_millis(), "discards_expired": false,
            "dead_letter": keeps_letters.then(|| json!({"queue": DEAD_MIXED})),
            "dedup_window_ms": self.dedup_window().map(|window| window.as_millis()),
            "length_max": length_max, "rejects_overflow": false, "single_active_consumer": false,
            "length_bytes_max": bytes_max, "priority_max": self.priority_max,
            "auto_delete": false, "read_committed": true, "attributes": {}, "exchanges": [],
        })
    }
}

impl Mix<'_> {
    pub(super) async fn set_up(&self) -> Result<(), Failure> {
        let (recipe, replicas) = (self.recipe, self.stage.plan.replicas);
        let (queue, side) = (self.client.queue(MIXED), self.client.queue(SIDE));
        let plain = NewQueue::new().replication_factor(replicas).discard_dead_letters();
        let dead = plain.clone().lease(LEASE).delivery_limit(0);
        self.insist(async || self.client.queue(DEAD_MIXED).create(dead.clone()).await).await;
        let is_narrow = recipe.dead_letters == DeadLetters::TooLarge;
        let bytes_max = if is_narrow { 1_000 } else { recipe.batch_bytes_max() };
        self.configure(DEAD_MIXED, vec![("max.message.bytes", bytes_max.to_string())]).await?;

        let topic: TopicName = MIXED.parse()?;
        let create = async || queue.create(recipe.new_queue(replicas)).await;
        if matches!(recipe.origin, Origin::TopicFirst | Origin::Restored) {
            let new = NewTopic::new(topic.clone()).partitions(recipe.partitions);
            let configs = recipe.topic_configs().into_iter();
            let new = configs.fold(new, |new, (name, value)| new.config(name, value));
            self.stage.create(&self.client, "mixer", new).await;
        } else {
            self.insist(create).await;
            self.configure(MIXED, recipe.topic_configs()).await?;
        }
        match recipe.origin {
            Origin::Together => {}
            Origin::Redeclared => {
                self.insist(async || side.create(plain.clone().topic(MIXED)).await).await;
                self.insist(async || queue.delete().await.or_else(if_absent)).await;
                self.insist(create).await;
                self.insist(async || side.delete().await.or_else(if_absent)).await;
            }
            Origin::TopicFirst => {
                if recipe.cleanup == Cleanup::Protected {
                    self.produce_early().await;
                }
                self.insist(create).await;
            }
            Origin::Restored => {
                let definition = recipe.definition().to_string();
                let start = Checkpoint::new(Offset::ZERO, Vec::new());
                for partition in (0..recipe.partitions).map(PartitionId) {
                    self.insist(async || {
                        queue.import(&topic, &definition, partition, &start).await
                    })
                    .await;
                }
            }
        }
        Ok(())
    }

    pub(super) async fn configure(
        &self,
        topic: &str,
        configs: Vec<(&'static str, String)>,
    ) -> Result<(), Failure> {
        let topic: TopicName = topic.parse()?;
        let changes = configs.into_iter().map(|(name, value)| (name.to_owned(), Some(value)));
        let changes = Vec::from_iter(changes);
        self.insist(async || self.client.admin().alter_configs(&topic, changes.clone()).await)
            .await;
        Ok(())
    }

    /// Repeats a call until it succeeds.
    async fn insist<T>(&self, call: impl AsyncFn() -> Result<T, Error>) {
        while let Err(err) = call().await {
            self.note(format_args!("tries again: {err}"));
            sleep(LOOK).await;
        }
    }
}

/// An earlier attempt may have deleted the queue.
fn if_absent(error: Error) -> Result<(), Error> {
    if error.code() == Some(ErrorCode::ResourceNotFound) { Ok(()) } else { Err(error) }
}
