//! The risks of a change to a topic's effective configs.

use std::time::Duration;

use tidelog_metadata::{ConfigScope, Machine, TierMode, Topic, TopicConfig};
use tidelog_state::partition::WriteMode;
use tidelog_text::format_millis;
use tidelog_types::TopicId;

/// The configs that guard a topic, each with its values from the weakest to the strongest, and with what
/// a weaker value allows.
const GUARDS: [(&str, &[&str], &str); 6] = [
    ("deletion.protection", &["false", "true"], "lets the topic be deleted"),
    ("durability", &["replicated", "fsync"], "lets a power loss delete acked records"),
    ("key.index", &["false", "true"], "deletes the index of its keys"),
    ("key.schema.validation", &["none", "id", "full"], "admits invalid keys"),
    ("record.format", &["any", "cloudevents"], "admits records that are not CloudEvents"),
    ("value.schema.validation", &["none", "id", "full"], "admits invalid values"),
];

/// The metadata without and with the changes.
#[derive(Clone, Copy, Debug)]
pub struct States<'a> {
    /// Without the changes.
    pub before: &'a Machine,
    /// With the changes.
    pub after: &'a Machine,
}

/// A consequence of a change that an operator should know before making it.
#[derive(Debug)]
pub struct Risk {
    /// The change and its consequence.
    pub message: String,
    /// The records that it affects, if it affects stored ones.
    pub records: Option<AtRisk>,
}

/// Which records of a topic a change affects.
#[derive(Debug)]
pub enum AtRisk {
    /// All records of a topic, of which some may be deleted.
    Records(TopicId),
    /// The records that retention deletes at once with this `retention.ms`.
    OlderThan(TopicId, Duration),
    /// The records that retention deletes at once with this `retention.bytes`.
    BeyondSize(TopicId, u64),
}

/// A change with its consequence, and the records that it affects.
type Harms = Vec<(String, Option<AtRisk>)>;

/// Compares one topic in the two states.
pub fn compare(states: States<'_>, topic: &Topic) -> Vec<Risk> {
    let configs = states.before.topic_config(topic.id).zip(states.after.topic_config(topic.id));
    let Some((before, after)) = configs.filter(|_| !topic.id.is_internal()) else {
        return Vec::new();
    };
    let mut harms = retention(states, topic, &before, &after);
    harms.extend(compaction(topic, &before, &after));
    harms.extend(tiering(states, topic));
    harms.extend(protection(states, topic).map(|text| (text, Some(AtRisk::Records(topic.id)))));
    harms.extend(size_limit(states, topic).map(|text| (text, None)));
    harms.extend(guards(states, topic).into_iter().map(|text| (text, None)));
    let risk = |(text, records)| Risk { message: format!("topic {}: {text}", topic.name), records };
    harms.into_iter().map(risk).collect()
}

/// The risks of making a topic writable. Retention pauses while it is read-only.
pub fn resumed_retention(machine: &Machine, topic: &Topic) -> Vec<Risk> {
    let is_read_only =
        machine.mirrors().mode(topic.id).is_some_and(|mode| mode.mode == WriteMode::ReadOnly);
    let Some(config) = machine.topic_config(topic.id).filter(|_| is_read_only) else {
        return Vec::new();
    };
    let by_age = config
        .retention
        .map(|age| (format!("retention.ms={}", time(age)), AtRisk::OlderThan(topic.id, age)));
    let by_size = config
        .retention_bytes
        .map(|bytes| (format!("retention.bytes={bytes}"), AtRisk::BeyondSize(topic.id, bytes)));
    let risk = |(limit, records)| Risk {
        message: format!(
            "topic {}: {limit} applies again, which deletes older records",
            topic.name
        ),
        records: Some(records),
    };
    by_age.into_iter().chain(by_size).map(risk).collect()
}

/// A user who sets a limit for a topic has chosen the fate of the records that reach it later, so only
/// those that it deletes at once are at risk. A limit that the topic inherits, for example because a file
/// omits the config, puts every stored record at risk.
fn retention(
    states: States<'_>,
    topic: &Topic,
    before: &TopicConfig,
    after: &TopicConfig,
) -> Harms {
    let count = |name, expired| match is_chosen(states, topic, name) {
        true => Some(expired),
        false => Some(AtRisk::Records(topic.id)),
    };
    let mut harms = Vec::new();
    if let Some(age) = after.retention.filter(|_| is_tighter(before.retention, after.retention)) {
        let unlimited = if before.compaction.is_some() {
            "unlimited (with cleanup.policy=compact)"
        } else {
            "unlimited"
        };
        let from = before.retention.map_or(unlimited.to_owned(), time);
        harms.push((
            format!("retention.ms falls from {from} to {}, which deletes older records", time(age)),
            count("retention.ms", AtRisk::OlderThan(topic.id, age)),
        ));
    }
    if let Some(bytes) =
        after.retention_bytes.filter(|_| is_tighter(before.retention_bytes, after.retention_bytes))
    {
        let from = before.retention_bytes.map_or("unlimited".to_owned(), |bytes| bytes.to_string());
        harms.push((
            format!(
                "retention.bytes falls from {from} to {bytes}, which deletes the oldest records"
            ),
            count("retention.bytes", AtRisk::BeyondSize(topic.id, bytes)),
        ));
    }
    harms
}

/// Whether the changes give the topic a new value of its own for this config. A copy of a new default
/// does not count: `apply` makes those, to change a topic and the defaults in one step.
fn is_chosen(States { before, after }: States<'_>, topic: &Topic, name: &str) -> bool {
    let find = |machine: &Machine| {
        let configs = machine.scoped_configs(ConfigScope::Topic(topic.id))?;
        configs.into_iter().find(|config| config.spec.name() == name)
    };
    find(before).zip(find(after)).is_some_and(|(old, new)| {
        let copies_default = new.cluster != old.cluster && new.topic == new.cluster;
        new.topic.is_some() && new.topic != old.topic && !copies_default
    })
}

fn compaction(topic: &Topic, before: &TopicConfig, after: &TopicConfig) -> Harms {
    let Some(after) = after.compaction else { return Vec::new() };
    let Some(before) = before.compaction else {
        let text =
            "cleanup.policy turns on compaction, which deletes all but the last record of each key";
        return vec![(text.to_owned(), Some(AtRisk::Records(topic.id)))];
    };
    let delays = [
        ("min.compaction.lag.ms", before.lag_min, after.lag_min, "superseded records"),
        ("delete.retention.ms", before.delete_retention, after.delete_retention, "tombstones"),
    ];
    let shorter = delays.into_iter().filter(|(_, from, to, _)| to < from);
    shorter
        .map(|(name, from, to, what)| {
            (
                format!(
                    "{name} falls from {} to {}, which deletes {what} sooner",
                    time(from),
                    time(to)
                ),
                Some(AtRisk::Records(topic.id)),
            )
        })
        .collect()
}

fn tiering(
    States { before, after }: States<'_>,
    topic: &Topic,
) -> Option<(String, Option<AtRisk>)> {
    match (before.tier_policy(topic.id).mode, after.tier_policy(topic.id).mode) {
        (TierMode::On | TierMode::Off, TierMode::Deleting) if before.may_have_objects(topic.id) => {
            let text = "remote.log.delete.on.disable deletes its uploads, and with them all \
                        evicted records";
            Some((text.to_owned(), Some(AtRisk::Records(topic.id))))
        }
        (TierMode::On, TierMode::Off) => {
            let text = "remote.storage.enable or remote.log.copy.disable stops its uploads, so new \
                        records have no backup";
            Some((text.to_owned(), None))
        }
        _ => None,
    }
}

fn protection(States { before, after }: States<'_>, topic: &Topic) -> Option<String> {
    let is_set = |machine: &Machine| {
        machine.topic(topic.id).and_then(|topic| topic.configs.queue_protection()) == Some(true)
    };
    let protected = |machine: &Machine| machine.protected_queues(topic.id).count();
    let is_lifted = protected(after) < protected(before)
        || (is_set(before) && !is_set(after) && protected(after) == 0);
    is_lifted.then(|| {
        "its own retention or queue.protection lets retention delete unfinished messages".to_owned()
    })
}

fn size_limit(States { before, after }: States<'_>, topic: &Topic) -> Option<String> {
    let [from, to] = [before, after].map(|machine| machine.partition_bytes_max(topic.id));
    let bytes = to.filter(|_| is_tighter(from, to))?;
    let from = from.map_or("unlimited".to_owned(), |bytes| bytes.to_string());
    Some(format!(
        "partition.max.bytes falls from {from} to {bytes}, which at once stops the writes to each \
         partition of that size"
    ))
}

fn guards(States { before, after }: States<'_>, topic: &Topic) -> Vec<String> {
    let configs = |machine: &Machine| {
        machine.scoped_configs(ConfigScope::Topic(topic.id)).unwrap_or_default()
    };
    let changed = configs(before).into_iter().zip(configs(after)).filter(|(old, new)| old != new);
    let lifted = changed.filter_map(|(old, new)| {
        let name = old.spec.name();
        let [from, to] = [old.value(), new.value()];
        let consequence = weakening(name, &from, &to)?;
        Some(format!("{name} changes from {from} to {to}, which {consequence}"))
    });
    lifted.collect()
}

/// What a config's new value allows that its old one prevented.
fn weakening(name: &str, from: &str, to: &str) -> Option<&'static str> {
    let number = |text: &str| text.parse::<i64>().ok();
    match name {
        "key.hash" => {
            (from != "any" && from != to).then_some("lets a key move to another partition")
        }
        "dedup.window.ms" => {
            (number(to) < number(from)).then_some("admits repeated appends sooner")
        }
        "message.timestamp.after.max.ms" | "message.timestamp.before.max.ms" => {
            (number(to) > number(from)).then_some("admits more distant timestamps")
        }
        _ => {
            let (_, values, consequence) = GUARDS.iter().find(|(guard, ..)| *guard == name)?;
            let strength = |text| values.iter().position(|value| *value == text);
            (strength(to) < strength(from)).then_some(*consequence)
        }
    }
}

fn time(duration: Duration) -> String {
    format_millis(duration.as_millis().try_into().unwrap_or(u64::MAX))
}

/// Whether a limit is new or lower. `None` means no limit.
pub fn is_tighter<T: Ord>(before: Option<T>, after: Option<T>) -> bool {
    after.is_some_and(|after| before.is_none_or(|before| after < before))
}
