//! The risks of a change to a queue's settings.

use std::collections::{BTreeMap, BTreeSet};

use tidelog_core::auth::{Operation, Resource};
use tidelog_core::topics::risks::{AtRisk, States, is_tighter};
use tidelog_core::{Error, Session, invalid};
use tidelog_metadata::Machine;
use tidelog_proto::v1::ConfigureQueueRequest;
use tidelog_queues::calls::definitions::requested_settings;
use tidelog_queues::calls::native::name_of;
use tidelog_queues::{Overflow, Queue, QueueSettings, group_name, topic_name};
use tidelog_state::queue::DeathReason;
use tidelog_text::format_millis;
use tidelog_types::{TopicId, Tree};

use crate::Finding;
use crate::counts::{Count, Messages};

/// Compares the queues that `changes` names, and those on `topics`.
pub(crate) fn compare(
    session: &Session,
    states: States<'_>,
    changes: &[ConfigureQueueRequest],
    topics: &BTreeSet<TopicId>,
) -> Result<Vec<Finding>, Error> {
    let tables = states.before.queues();
    let unchanged = topics.iter().flat_map(|topic| tables.on_topic(*topic));
    let mut queues =
        BTreeMap::from_items(unchanged.map(|queue| (queue.name.clone(), Queue::clone(queue))));
    for change in changes {
        queues.extend(
            resulting(session, states.before, change)?.map(|queue| (queue.name.clone(), queue)),
        );
    }
    let mut findings = Vec::new();
    for (name, after) in &queues {
        let before = tables.named(name).map(|queue| &**queue);
        let limits =
            before.map(|before| limits(&before.settings, &after.settings)).unwrap_or_default();
        let limits = limits.into_iter().map(|(text, messages, is_dropped)| {
            (text, Count::Messages { queue: name.clone(), messages, is_dropped })
        });
        for (text, count) in
            limits.chain(expiry(states, before, after)).chain(first_limits(states, before, after))
        {
            findings.push(Finding::new(
                "queue",
                name,
                format!("queue {name}: {text}"),
                Some(count),
            ));
        }
    }
    Ok(findings)
}

/// The queue after a change, or `None` if its topic does not exist yet.
fn resulting(
    session: &Session,
    machine: &Machine,
    change: &ConfigureQueueRequest,
) -> Result<Option<Queue>, Error> {
    let name = name_of(change.queue.clone());
    name.check("queue").map_err(invalid)?;
    let existing = machine.queues().named(&name);
    let topic = match existing.and_then(|queue| machine.topic(queue.topic)) {
        Some(topic) => topic.name.to_string(),
        None if change.topic.is_empty() => topic_name(&name),
        None => change.topic.clone(),
    };
    session.authorize(Operation::Describe, Resource::Topic(&topic))?;
    let Some(topic) = machine.topic_by_name(&topic) else { return Ok(None) };
    let mut queue = existing.map_or_else(
        || Queue::new(name.clone(), topic.id, group_name(&name)),
        |queue| Queue::clone(queue),
    );
    queue.owns_topic |= existing.is_none() && change.owns_topic;
    queue.settings = requested_settings(existing.map(|queue| &queue.settings), change)?;
    Ok(Some(queue))
}

/// Each tighter limit, with the messages that exceed it, and whether the queue drops those.
fn limits(before: &QueueSettings, after: &QueueSettings) -> Vec<(String, Messages, bool)> {
    let mut found = Vec::new();
    let mut add = |change: String, messages, reason| {
        let is_dropped = after.discards(reason);
        let fate = if is_dropped { "drops" } else { "dead-letters" };
        found.push((format!("{change}, which {fate} messages"), messages, is_dropped));
    };
    let evicting = |settings: &QueueSettings| {
        [settings.length_max, settings.length_bytes_max]
            .map(|max| max.filter(|_| settings.overflow == Overflow::DropHead))
    };
    let ([old_length, old_bytes], [length, bytes]) = (evicting(before), evicting(after));
    if let Some(max) = length.filter(|_| is_tighter(old_length, length)) {
        add(
            format!("length_max becomes {max} with overflow=drop-head"),
            Messages::BeyondLength(max),
            DeathReason::MaxLength,
        );
    }
    if let Some(max) = bytes.filter(|_| is_tighter(old_bytes, bytes)) {
        add(
            format!("length_bytes_max becomes {max} with overflow=drop-head"),
            Messages::BeyondBytes(max),
            DeathReason::MaxLength,
        );
    }
    if let Some(ms) = after.ttl_ms.filter(|_| is_tighter(before.ttl_ms, after.ttl_ms)) {
        add(
            format!("ttl falls from {} to {}", time(before.ttl_ms), format_millis(ms)),
            Messages::Expiring(ms),
            DeathReason::Expired,
        );
    }
    if let Some(limit) =
        after.delivery_limit.filter(|_| is_tighter(before.delivery_limit, after.delivery_limit))
    {
        add(format!("delivery_limit falls to {limit}"), Messages::None, DeathReason::DeliveryLimit);
    }
    let policies = [
        (DeathReason::Rejected, "the dead-letter target is removed"),
        (DeathReason::Expired, "discard_expired is turned on"),
    ];
    if let Some((reason, change)) = policies
        .into_iter()
        .find(|(reason, _)| after.discards(*reason) && !before.discards(*reason))
    {
        add(change.to_owned(), Messages::Dying, reason);
    }
    found
}

/// The limits by which a topic's first queue drops the records that have waited for it.
fn first_limits(states: States<'_>, before: Option<&Queue>, after: &Queue) -> Vec<(String, Count)> {
    let mut unlimited = after.settings.clone();
    if before.is_none() && states.after.awaits_first_queue(after.topic) {
        unlimited.length_max = None;
        unlimited.length_bytes_max = None;
        unlimited.ttl_ms = None;
    }
    let dropping =
        limits(&unlimited, &after.settings).into_iter().filter(|(.., is_dropped)| *is_dropped);
    dropping.map(|(text, ..)| (text, Count::Backlog(after.topic))).collect()
}

/// The risk that a queue deletes itself sooner, or now takes its topic along.
fn expiry(states: States<'_>, before: Option<&Queue>, after: &Queue) -> Option<(String, Count)> {
    let settings = &after.settings;
    let old = before.map(|queue| &queue.settings);
    let is_sooner = is_tighter(old.and_then(|old| old.expires_ms), settings.expires_ms)
        || (settings.auto_delete && old.is_none_or(|old| !old.auto_delete));
    let cause = match settings.expires_ms {
        _ if settings.auto_delete => {
            "auto_delete deletes the queue when its last consumer leaves".to_owned()
        }
        Some(ms) => {
            format!("expires deletes the queue once it has been unused for {}", format_millis(ms))
        }
        None => return None,
    };
    let takes_topic = |machine: &Machine| {
        after.owns_topic && !after.shares_topic && machine.check_deletable(after.topic).is_ok()
    };
    if takes_topic(states.after) && (is_sooner || !takes_topic(states.before)) {
        let topic = &states.before.topic(after.topic)?.name;
        return Some((
            format!("{cause}, and with it the topic {topic}"),
            Count::Topic(AtRisk::Records(after.topic)),
        ));
    }
    (is_sooner && before.is_some()).then(|| (cause, Count::Unfinished(after.name.clone())))
}

fn time(ms: Option<u64>) -> String {
    ms.map_or("unlimited".to_owned(), format_millis)
}
