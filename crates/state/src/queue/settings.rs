//! The table of a queue's settings.
//!
//! One row declares a setting's field, its default, and its name and spelling in files, on the
//! command line and in the console. Only the two stored formats list the settings again.

use std::collections::{BTreeMap, BTreeSet};

use tidelog_types::Tree;
use tidelog_types::queue::{DELAY_MAX, LEASE_MAX};

use super::{DeadLetterTarget, DeathReason, NAME_BYTES_MAX, Overflow};

/// The longest deduplication window. A replica that rebuilds its index reads that much of the log.
const DEDUP_WINDOW_MS_MAX: u64 = 7 * 24 * 60 * 60 * 1_000;

/// The most bytes of all [`QueueSettings::attributes`] together.
const ATTRIBUTES_BYTES_MAX: usize = 32 << 10;

/// A setting's value, by the way in which people spell it.
#[derive(Debug)]
pub enum Spelling<'a> {
    /// A duration, in milliseconds.
    Time(&'a mut u64),
    /// A duration in milliseconds, or `none`.
    TimeLimit(&'a mut Option<u64>),
    /// A whole number, or `none`.
    CountLimit(&'a mut Option<u64>),
    /// A size in bytes, or `none`.
    SizeLimit(&'a mut Option<u64>),
    /// A number from 0 to 255.
    Priority(&'a mut u8),
    /// `true` or `false`.
    Flag(&'a mut bool),
    /// `drop-head` or `reject`.
    Overflow(&'a mut Overflow),
}

macro_rules! settings {
    ($($(#[$doc:meta])+ $field:ident: $type:ty = $default:expr $(, $name:literal as $spelling:ident)?;)+) => {
        /// The rules of a queue. By default, it has no limits and retries at once.
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub struct QueueSettings {
            $($(#[$doc])+ pub $field: $type,)+
            /// Values that a protocol front end stores for its own use.
            pub attributes: BTreeMap<String, String>,
        }

        inventory!(QueueSettings { Queues: $($field,)+ attributes; });

        impl Default for QueueSettings {
            fn default() -> Self {
                Self { $($field: $default,)+ attributes: BTreeMap::new() }
            }
        }

        impl QueueSettings {
            /// The settings that are one value under one name. The dead-letter target has several names.
            pub fn named(&mut self) -> Vec<(&'static str, Spelling<'_>)> {
                vec![$($(($name, Spelling::$spelling(&mut self.$field)),)?)+]
            }

            /// These settings with the change from `before` to `after`. Returns `None` if a setting that
            /// changes has a third value here. Each attribute counts as a setting.
            #[must_use]
            pub fn with_change(&self, before: &Self, after: &Self) -> Option<Self> {
                Some(Self {
                    $($field: merge(&before.$field, &after.$field, &self.$field)?.to_owned(),)+
                    attributes: self.merge_attributes(before, after)?,
                })
            }
        }
    };
}

settings! {
    /// The duration of a lease, unless the worker asks for another.
    lease_ms: u64 = 30_000, "lease" as Time;
    /// The number of failed deliveries after which a record is dead-lettered.
    delivery_limit: Option<u64> = None, "delivery_limit" as CountLimit;
    /// The delay after the first failure. It doubles with each further one.
    backoff_min_ms: u64 = 0, "backoff_min" as Time;
    /// The longest delay after a failure.
    backoff_max_ms: u64 = 0, "backoff_max" as Time;
    /// Whether the records of each key are delivered in order. It cannot change.
    ordered: bool = false, "ordered" as Flag;
    /// The highest priority, which also stands for all higher ones. 0 turns priorities off. It
    /// cannot change.
    priority_max: u8 = 0, "priority_max" as Priority;
    /// How long a record may wait for a worker, counted from when it is due.
    ttl_ms: Option<u64> = None, "ttl" as TimeLimit;
    /// Whether expired records are discarded, even if the queue has a dead-letter target.
    discards_expired: bool = false, "discard_expired" as Flag;
    /// Where dead letters go.
    dead_letter: DeadLetterTarget = DeadLetterTarget::Discard;
    /// How long the queue recognizes the id of a record that is sent again.
    dedup_window_ms: Option<u64> = None, "dedup_window" as TimeLimit;
    /// The most ready records in each partition.
    length_max: Option<u64> = None, "length_max" as CountLimit;
    /// The most bytes of values that the ready records of each partition may have. A limit cannot be
    /// added or removed.
    length_bytes_max: Option<u64> = None, "length_bytes_max" as SizeLimit;
    /// What happens at either limit.
    overflow: Overflow = Overflow::DropHead, "overflow" as Overflow;
    /// Whether only the longest-connected consumer gets records.
    single_active_consumer: bool = false, "single_active_consumer" as Flag;
    /// Whether the queue is deleted when its last consumer leaves.
    auto_delete: bool = false, "auto_delete" as Flag;
    /// How long the queue may be unused before it is deleted.
    expires_ms: Option<u64> = None, "expires" as TimeLimit;
    /// Whether the queue skips aborted transactions, and waits for open ones.
    read_committed: bool = true, "read_committed" as Flag;
}

impl QueueSettings {
    /// Checks the ranges of the values. The proposer does this, so that a later version can accept
    /// more values.
    ///
    /// # Errors
    /// A message that names the first invalid setting.
    pub fn check(&self) -> Result<(), String> {
        let within = |what: &str, value: Option<u64>, min: u64, max: u64| match value {
            Some(value) if !(min..=max).contains(&value) => {
                Err(format!("{what} is {value}, but must be from {min} to {max}"))
            }
            _ => Ok(()),
        };
        if self.ordered && self.has_lanes() {
            return Err("an ordered queue cannot have priorities or a byte limit".to_owned());
        }
        let delay_max = DELAY_MAX.as_millis() as u64;
        within("the lease time in ms", Some(self.lease_ms), 0, LEASE_MAX.as_millis() as u64)?;
        within("the delivery limit", self.delivery_limit, 1, u32::MAX.into())?;
        within("the maximum backoff in ms", Some(self.backoff_max_ms), 0, delay_max)?;
        within("the minimum backoff in ms", Some(self.backoff_min_ms), 0, self.backoff_max_ms)?;
        within("the TTL in ms", self.ttl_ms, 0, i64::MAX as u64)?;
        within("the deduplication window in ms", self.dedup_window_ms, 1, DEDUP_WINDOW_MS_MAX)?;
        within("the expiry in ms", self.expires_ms, 1, i64::MAX as u64)?;
        let (target, key) = match &self.dead_letter {
            DeadLetterTarget::Discard => (None, None),
            DeadLetterTarget::Queue(name) => (Some(name), None),
            DeadLetterTarget::Exchange(name, key) => (Some(name), key.as_ref()),
        };
        let length = |text: Option<&String>| text.map(|text| text.len() as u64);
        within("the length of the dead-letter target", length(target), 0, NAME_BYTES_MAX as u64)?;
        within("the length of the dead-letter routing key", length(key), 0, NAME_BYTES_MAX as u64)?;
        let bytes = self.attributes_bytes() as u64;
        within("the size of the attributes", Some(bytes), 0, ATTRIBUTES_BYTES_MAX as u64)
    }

    /// Whether the settings that limit each other fit together. Two valid changes can violate this.
    pub fn is_consistent(&self) -> bool {
        self.backoff_min_ms <= self.backoff_max_ms
            && self.attributes_bytes() <= ATTRIBUTES_BYTES_MAX
    }

    fn merge_attributes(&self, before: &Self, after: &Self) -> Option<BTreeMap<String, String>> {
        let (before, after) = (&before.attributes, &after.attributes);
        let mut merged = self.attributes.clone();
        for name in BTreeSet::from_items(before.keys().chain(after.keys())) {
            match merge(before.get(name), after.get(name), self.attributes.get(name))? {
                Some(value) => merged.insert(name.clone(), value.clone()),
                None => merged.remove(name),
            };
        }
        Some(merged)
    }

    fn attributes_bytes(&self) -> usize {
        self.attributes.iter().map(|(name, value)| name.len() + value.len()).sum()
    }

    /// Whether a record that dies for `reason` is dropped instead of dead-lettered.
    #[must_use]
    pub fn discards(&self, reason: DeathReason) -> bool {
        self.dead_letter == DeadLetterTarget::Discard
            || (reason == DeathReason::Expired && self.discards_expired)
    }

    /// Whether the queue keeps its backlog in [`Lane`](super::Lane)s. That needs the feature level
    /// `priorities`.
    #[must_use]
    pub const fn has_lanes(&self) -> bool {
        self.priority_max > 0 || self.length_bytes_max.is_some()
    }

    /// Whether lanes that were filled under these settings mean the same under `other`.
    #[must_use]
    pub const fn has_same_lanes(&self, other: &Self) -> bool {
        self.priority_max == other.priority_max
            && self.length_bytes_max.is_some() == other.length_bytes_max.is_some()
            && (!self.has_lanes() || self.read_committed == other.read_committed)
    }

    /// The delay before the retry that follows `failures` failed deliveries.
    pub(super) fn backoff_ms(&self, failures: u32) -> u64 {
        let factor = 1_u64 << failures.saturating_sub(1).min(31);
        self.backoff_min_ms.saturating_mul(factor).min(self.backoff_max_ms)
    }
}

/// The value of one setting after a change from `before` to `after`, or `None` after a conflict.
fn merge<T: PartialEq>(before: T, after: T, current: T) -> Option<T> {
    if before == after {
        return Some(current);
    }
    (current == before || current == after).then_some(after)
}
