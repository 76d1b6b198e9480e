//! A queue's settings as names and texts, which files, the command line and the console share.

use tidelog_proto::v1::QueueSetting;
use tidelog_state::queue::{NAME_BYTES_MAX, Spelling};
use tidelog_text::{format_millis, parse_duration, parse_size};

use crate::{DeadLetterTarget, Overflow, QueueSettings};

/// The value of a limit that is turned off.
const NONE: &str = "none";
const ATTRIBUTE_PREFIX: &str = "attributes.";
pub(super) const QUEUE: &str = "dead_letter_queue";
const EXCHANGE: &str = "dead_letter_exchange";
const ROUTING_KEY: &str = "dead_letter_routing_key";

/// Lists all settings, so that [`change`] turns the defaults into them.
pub(super) fn list(mut settings: QueueSettings) -> Vec<QueueSetting> {
    let setting = |name: &str, value| QueueSetting { name: name.to_owned(), value };
    let mut all = Vec::from_iter(
        settings.named().into_iter().map(|(name, value)| setting(name, text(value))),
    );
    match settings.dead_letter {
        DeadLetterTarget::Queue(queue) => all.push(setting(QUEUE, queue)),
        DeadLetterTarget::Exchange(exchange, key) => {
            all.extend([setting(QUEUE, String::new()), setting(EXCHANGE, exchange)]);
            all.extend(key.map(|key| setting(ROUTING_KEY, key)));
        }
        _ => all.push(setting(QUEUE, String::new())),
    }
    for (name, value) in settings.attributes {
        all.push(setting(&format!("{ATTRIBUTE_PREFIX}{name}"), value));
    }
    all
}

/// The changed settings as `NAME=VALUE`, for the audit log.
pub(super) fn differences(before: &QueueSettings, after: &QueueSettings) -> String {
    let before = list(before.clone());
    let changed = list(after.clone()).into_iter().filter(|setting| !before.contains(setting));
    Vec::from_iter(changed.map(|setting| format!("{}={}", setting.name, setting.value))).join(" ")
}

/// Applies `changes`, and checks the result.
pub(super) fn change(
    mut settings: QueueSettings,
    changes: &[QueueSetting],
) -> Result<QueueSettings, String> {
    for QueueSetting { name, value } in changes {
        if let Some(attribute) = name.strip_prefix(ATTRIBUTE_PREFIX) {
            settings.attributes.insert(attribute.to_owned(), value.clone());
        } else if ![QUEUE, EXCHANGE, ROUTING_KEY].contains(&name.as_str()) {
            let (_, field) = settings
                .named()
                .into_iter()
                .find(|(known, _)| known == name)
                .ok_or_else(|| unknown(name))?;
            set(field, value.trim())
                .map_err(|expected| format!("{name} is \"{value:.60}\", but must be {expected}"))?;
        } else if value.len() > NAME_BYTES_MAX {
            return Err(format!("{name} may have at most {NAME_BYTES_MAX} bytes"));
        }
    }
    // As in `CreateQueue`, 0 turns the limit off.
    settings.delivery_limit.take_if(|limit| *limit == 0);
    settings.dead_letter = dead_letter_target(settings.dead_letter, changes)?;
    settings.check().map(|()| settings)
}

fn dead_letter_target(
    current: DeadLetterTarget,
    changes: &[QueueSetting],
) -> Result<DeadLetterTarget, String> {
    let given = |name| {
        changes.iter().rfind(|change| change.name == name).map(|change| change.value.clone())
    };
    match (given(QUEUE), given(EXCHANGE), given(ROUTING_KEY), current) {
        (None, None, None, current) => Ok(current),
        (Some(queue), None, None, _) if queue.is_empty() => Ok(DeadLetterTarget::Discard),
        (Some(queue), None, None, _) => Ok(DeadLetterTarget::Queue(queue)),
        (None, exchange, key, DeadLetterTarget::Exchange(old_exchange, old_key)) => {
            Ok(DeadLetterTarget::Exchange(exchange.unwrap_or(old_exchange), key.or(old_key)))
        }
        // With an empty queue name, the whole target is replaced, which can remove the routing key.
        (queue, Some(exchange), key, _) if queue.as_ref().is_none_or(String::is_empty) => {
            Ok(DeadLetterTarget::Exchange(exchange, key))
        }
        (Some(_), Some(_), ..) => Err(format!("set either {QUEUE} or {EXCHANGE}")),
        _ => Err(format!("{ROUTING_KEY} needs {EXCHANGE}")),
    }
}

fn unknown(name: &str) -> String {
    let known = Vec::from_iter(QueueSettings::default().named().into_iter().map(|(name, _)| name))
        .join(", ");
    format!(
        "unknown setting \"{name:.60}\": a queue has {known}, {QUEUE}, {EXCHANGE} and {ROUTING_KEY}"
    )
}

fn text(value: Spelling<'_>) -> String {
    match value {
        Spelling::Time(ms) | Spelling::TimeLimit(Some(ms)) => format_millis(*ms),
        Spelling::CountLimit(Some(limit)) | Spelling::SizeLimit(Some(limit)) => limit.to_string(),
        Spelling::TimeLimit(None) | Spelling::CountLimit(None) | Spelling::SizeLimit(None) => {
            NONE.to_owned()
        }
        Spelling::Priority(priority) => priority.to_string(),
        Spelling::Flag(flag) => flag.to_string(),
        Spelling::Overflow(Overflow::Reject) => "reject".to_owned(),
        Spelling::Overflow(_) => "drop-head".to_owned(),
    }
}

/// The error says what a valid text is.
fn set(value: Spelling<'_>, text: &str) -> Result<(), &'static str> {
    match value {
        Spelling::TimeLimit(limit) | Spelling::CountLimit(limit) | Spelling::SizeLimit(limit)
            if text == NONE =>
        {
            *limit = None
        }
        // A TTL of 0 would expire every record.
        Spelling::TimeLimit(_) if text == "0" => return Err("none to remove the limit"),
        Spelling::Time(ms) => *ms = millis(text).ok_or("a duration such as 30s")?,
        Spelling::TimeLimit(limit) => {
            *limit = Some(millis(text).ok_or("a duration such as 30s, or none")?)
        }
        Spelling::CountLimit(limit) => {
            *limit = Some(text.parse().or(Err("a whole number, or none"))?)
        }
        Spelling::SizeLimit(limit) => {
            *limit = Some(parse_size(text).or(Err("a size such as 1GiB, or none"))?)
        }
        Spelling::Priority(priority) => *priority = text.parse().or(Err("from 0 to 255"))?,
        Spelling::Flag(flag) => *flag = text.parse().or(Err("true or false"))?,
        Spelling::Overflow(overflow) => {
            *overflow = match text {
                "drop-head" => Overflow::DropHead,
                "reject" => Overflow::Reject,
                _ => return Err("drop-head or reject"),
            }
        }
    }
    Ok(())
}

fn millis(text: &str) -> Option<u64> {
    // AMQP clients declare times up to 2^63 ms, which is beyond the range of `parse_duration`.
    let plain = text.strip_suffix("ms").and_then(|number| number.parse().ok());
    plain.or_else(|| parse_duration(text).ok()?.as_millis().try_into().ok())
}
