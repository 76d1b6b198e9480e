//! Interprets the arguments of declarations. An argument that RabbitMQ would act on, and that
//! Tidelog lacks, is refused. The others are ignored, as in RabbitMQ.

use std::collections::BTreeSet;
use std::time::Duration;

use tidelog_amqp_wire::{ReplyCode, Table, Value};
use tidelog_queues::{
    Binding, DeadLetterTarget, Destination, Exchange, ExchangeKind, HeaderMatch, Overflow, Queue,
    QueueSettings,
};
use tidelog_types::CollectTree;

use crate::fault::Fault;

/// The prefix of the queue attributes that record how the queue was declared.
const DECLARED: &str = "amqp.";

/// The queue argument with the milliseconds within which a delivery must be acked.
const CONSUMER_TIMEOUT: &str = "x-consumer-timeout";

/// How often a quorum queue delivers a message again by default, as in RabbitMQ 4.
const QUORUM_REDELIVERIES: u64 = 20;

/// A message is committed before it can be delivered, so a shorter TTL is raised to this. In RabbitMQ, a
/// TTL of 0 reaches a consumer that is already waiting.
pub(crate) const TTL_MS_MIN: u64 = 100;

/// The queue arguments that change how RabbitMQ delivers or keeps messages. Its other arguments are
/// hints about placement and storage.
const QUEUE_ARGUMENTS: [&str; 13] = [
    CONSUMER_TIMEOUT,
    "x-dead-letter-exchange",
    "x-dead-letter-routing-key",
    "x-delivery-limit",
    "x-expires",
    "x-max-age",
    "x-max-length",
    "x-max-length-bytes",
    "x-max-priority",
    "x-message-ttl",
    "x-overflow",
    "x-queue-type",
    "x-single-active-consumer",
];

/// The argument of the deduplication plugin. An application that sets it relies on that plugin.
const DEDUPLICATION: &str = "x-message-deduplication";

/// The flags of `queue.declare`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Flags {
    pub(crate) durable: bool,
    pub(crate) exclusive: bool,
    pub(crate) auto_delete: bool,
}

pub(crate) fn queue_settings(flags: Flags, arguments: &Table) -> Result<QueueSettings, Fault> {
    let mut settings = QueueSettings { auto_delete: flags.auto_delete, ..QueueSettings::default() };
    let (mut exchange, mut routing_key, mut redeliveries) = (None, None, None);
    for (name, value) in extensions(arguments) {
        match (name, value.as_text()) {
            ("x-queue-type", Some("classic")) => continue,
            ("x-queue-type", Some("quorum")) => {
                _ = redeliveries.get_or_insert(Some(QUORUM_REDELIVERIES))
            }
            ("x-delivery-limit", _) if value.as_integer() == Some(-1) => redeliveries = Some(None),
            ("x-delivery-limit", _) => redeliveries = Some(Some(number(name, value)?)),
            ("x-message-ttl", _) => settings.ttl_ms = Some(number(name, value)?.max(TTL_MS_MIN)),
            ("x-expires", _) => settings.expires_ms = Some(number(name, value)?),
            ("x-max-length", _) => settings.length_max = Some(number(name, value)?),
            ("x-max-length-bytes", _) => settings.length_bytes_max = Some(number(name, value)?),
            (CONSUMER_TIMEOUT, _) => _ = number(name, value)?,
            ("x-max-priority", _) => {
                settings.priority_max = number(name, value)?.try_into().map_err(|_| {
                    Fault::precondition("invalid arg 'x-max-priority': it must be at most 255")
                })?;
            }
            ("x-overflow", Some("drop-head")) => {}
            ("x-overflow", Some("reject-publish")) => settings.overflow = Overflow::Reject,
            ("x-dead-letter-exchange", Some(text)) if text.len() <= 255 => {
                exchange = Some(text.to_owned())
            }
            ("x-dead-letter-routing-key", Some(text)) if text.len() <= 255 => {
                routing_key = Some(text.to_owned())
            }
            ("x-single-active-consumer", _) if matches!(value, Value::Bool(_)) => {
                settings.single_active_consumer = *value == Value::Bool(true);
            }
            (DEDUPLICATION, _) if *value != Value::Bool(false) => {
                return Err(unsupported("queue", name, value));
            }
            _ if QUEUE_ARGUMENTS.contains(&name) => return Err(unsupported("queue", name, value)),
            _ => continue,
        }
        settings.attributes.insert(format!("{DECLARED}{name}"), shown(value));
    }
    settings.delivery_limit = redeliveries.flatten().map(|count| count + 1);
    settings.dead_letter = match (exchange, routing_key) {
        (Some(exchange), routing_key) => DeadLetterTarget::Exchange(exchange, routing_key),
        (None, None) => DeadLetterTarget::Discard,
        (None, Some(_)) => {
            return Err(Fault::precondition(
                "x-dead-letter-routing-key needs x-dead-letter-exchange",
            ));
        }
    };
    for (name, flag) in [("durable", flags.durable), ("auto_delete", flags.auto_delete)] {
        settings.attributes.insert(format!("{DECLARED}{name}"), flag.to_string());
    }
    Ok(settings)
}

/// The consumer timeout that a queue was declared with.
pub(crate) fn consumer_timeout(queue: &Queue) -> Option<Duration> {
    let declared = queue.settings.attributes.get(&format!("{DECLARED}{CONSUMER_TIMEOUT}"))?;
    declared.parse().ok().map(Duration::from_millis)
}

/// Checks that a declaration repeats the one that created the queue. A queue from another protocol
/// matches any declaration that asks for nothing special.
pub(crate) fn check_equivalent(
    existing: &Queue,
    flags: Flags,
    wanted: &QueueSettings,
) -> Result<(), Fault> {
    if existing.owner.is_some() != flags.exclusive {
        let text = format!("queue {} was declared with another value of exclusive", existing.name);
        return Err(Fault::new(ReplyCode::ResourceLocked, text));
    }
    let (current, wanted) = (&existing.settings.attributes, &wanted.attributes);
    let is_foreign = !current.keys().any(|key| key.starts_with(DECLARED));
    let keys: BTreeSet<_> = current.keys().chain(wanted.keys()).collect_tree();
    for (key, name) in keys.into_iter().filter_map(|key| Some((key, key.strip_prefix(DECLARED)?))) {
        let is_tolerated =
            is_foreign && (["durable", "x-queue-type"].contains(&name) || wanted[key] == "false");
        if current.get(key) != wanted.get(key) && !is_tolerated {
            let [received, current] =
                [wanted, current].map(|it| it.get(key).map_or("none", String::as_str));
            return Err(Fault::precondition(format!(
                "inequivalent arg '{name}' for queue {}: received {received:?} but current is {current:?}",
                existing.name
            )));
        }
    }
    Ok(())
}

pub(crate) fn exchange(kind: &str, arguments: &Table) -> Result<Exchange, Fault> {
    let mut exchange = Exchange::default();
    exchange.kind = ExchangeKind::from_name(kind).ok_or_else(|| {
        Fault::precondition(format!("Tidelog does not support the exchange type {kind:?}"))
    })?;
    if let Some(value) = arguments.get("alternate-exchange") {
        let name = value.as_text().filter(|name| name.len() <= 255);
        exchange.alternate = Some(
            name.ok_or_else(|| unsupported("exchange", "alternate-exchange", value))?.to_owned(),
        );
    }
    Ok(exchange)
}

pub(crate) fn binding(
    destination: Destination,
    routing_key: &str,
    arguments: &Table,
) -> Result<Binding, Fault> {
    let mut binding = Binding::new(destination, routing_key);
    let mode = arguments.get("x-match").map_or(Some("all"), Value::as_text);
    let with_extensions;
    (binding.header_match, with_extensions) = match mode {
        Some("all") => (HeaderMatch::All, false),
        Some("any") => (HeaderMatch::Any, false),
        Some("all-with-x") => (HeaderMatch::All, true),
        Some("any-with-x") => (HeaderMatch::Any, true),
        _ => return Err(Fault::precondition("x-match must be all, any, all-with-x or any-with-x")),
    };
    for (name, value) in arguments.iter() {
        if name != "x-match" && (with_extensions || !name.starts_with("x-")) {
            let wanted = (*value != Value::Void)
                .then(|| value.to_plain().ok_or_else(|| unsupported("binding", name, value)));
            binding.headers.insert(name.to_owned(), wanted.transpose()?.map(Vec::from));
        }
    }
    Ok(binding)
}

pub(crate) fn check_consumer(arguments: &Table) -> Result<(), Fault> {
    let is_lacking = |(name, value): &(&str, &Value)| {
        name.starts_with("x-stream-") || *name == "x-priority" && value.as_integer() != Some(0)
    };
    let refused = extensions(arguments).find(is_lacking);
    refused.map_or(Ok(()), |(name, value)| Err(unsupported("consumer", name, value)))
}

/// The arguments that can ask for a feature.
fn extensions(arguments: &Table) -> impl Iterator<Item = (&str, &Value)> {
    arguments.iter().filter(|(name, value)| name.starts_with("x-") && **value != Value::Void)
}

fn number(name: &str, value: &Value) -> Result<u64, Fault> {
    let number = value.as_integer().and_then(|number| number.try_into().ok());
    number.ok_or_else(|| {
        Fault::precondition(format!(
            "invalid arg '{name}': it must be an integer that is not negative"
        ))
    })
}

fn shown(value: &Value) -> String {
    value.to_plain().map_or_else(
        || "...".to_owned(),
        |bytes| format!("{:.255}", String::from_utf8_lossy(&bytes)),
    )
}

fn unsupported(what: &str, name: &str, value: &Value) -> Fault {
    Fault::precondition(format!(
        "Tidelog does not support the {what} argument {name:?} = {:?}",
        shown(value)
    ))
}
