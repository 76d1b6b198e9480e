//! Finds the queues that get a dead letter. An error sets its record aside.

use std::sync::Arc;

use tidelog_core::config::AuthorizationMode;
use tidelog_core::partition::headers::{header, remove_header, set_header, text_header};
use tidelog_core::security::permit::Route;
use tidelog_core::{Error, invalid};
use tidelog_metadata::{Hop, Machine, RouteRef};
use tidelog_proto::v1::Record;
use tidelog_state::queue::DeathReason;
use tidelog_types::{ErrorCode, Timestamp};

use super::Context;
use crate::calls::{Traced, routing_keys, trace};
use crate::headers::{UNVERIFIED, has_routing_keys};
use crate::leader::letter::Letter;
use crate::rights::{Rights, named_queue};
use crate::{CC, DeadLetterTarget, Death, EXCHANGE, Queue, ROUTING_KEY, deaths, topic_name};

/// How long an import may take to bind a queue that it has created.
const BINDING_TIMEOUT_MS: i64 = 60_000;

/// Where a dead letter goes.
#[derive(Default)]
pub(super) struct Targets {
    pub(super) queues: Vec<(Arc<Queue>, Route)>,
    /// Why a further queue cannot get the letter yet. The record then stays unfinished.
    pub(super) pending: Option<Error>,
}

/// Keeps routing keys that no broker has verified from routing the record, now or from a later queue.
/// Returns whether they would have routed it now.
pub(super) fn discount_keys(
    cx: &Context,
    from: &Queue,
    letter: &Letter,
    record: &mut Record,
) -> bool {
    if cx.core.authorization() != AuthorizationMode::Enforce || !has_routing_keys(record) {
        return false;
    }
    let machine = cx.cluster.machine();
    let is_inherited = |appended| {
        machine.predates_vouching(from, appended) && keys_lead_to(&machine, from, record)
    };
    if header(record, UNVERIFIED).is_none() && letter.unvouched.is_none_or(is_inherited) {
        return false;
    }
    let DeadLetterTarget::Exchange(_, own_key) = &from.settings.dead_letter else {
        set_header(record, UNVERIFIED, "true");
        return false;
    };
    [UNVERIFIED, ROUTING_KEY, CC].into_iter().for_each(|name| remove_header(record, name));
    own_key.is_none()
}

/// Whether the exchange that a record names routes each of its keys to `queue`.
fn keys_lead_to(machine: &Machine, queue: &Queue, record: &Record) -> bool {
    let exchange = queue.name.sibling(text_header(record, EXCHANGE).unwrap_or_default());
    routing_keys(record, &[]).into_iter().all(|key| {
        trace(machine, None, &exchange, record, &[key])
            .queues
            .iter()
            .any(|(reached, _)| reached.id == queue.id)
    })
}

/// The queues that get `record`. As in RabbitMQ, an exchange may route it to none. But it waits if a target
/// is missing or suspended.
pub(super) fn targets(
    cx: &Context,
    from: &Queue,
    letter: &Letter,
    record: &Record,
    ignores_keys: bool,
) -> Result<Targets, Error> {
    let machine = cx.cluster.machine();
    let rights = Rights::enforced(&cx.core)?;
    if let Some(problem) =
        rights.as_ref().and_then(|rights| rights.problem(&machine, RouteRef::DeadLetters(from)))
    {
        return Err(suspended(format!("the dead-letter route is suspended: {problem}")));
    }
    let history = deaths(record);
    let target = &from.settings.dead_letter;
    let name = match (named_queue(target), target) {
        (Some(name), _) => {
            let queue = machine
                .queues()
                .named(&from.name.sibling(name))
                .ok_or_else(|| missing(from, "queue", name))?;
            check_topic(&machine, queue)?;
            let target =
                (!is_cycle(&history, queue)).then(|| (Arc::clone(queue), Route::Delegated));
            return Ok(Targets { queues: Vec::from_iter(target), pending: None });
        }
        (None, DeadLetterTarget::Exchange(name, _)) => name,
        _ => return Ok(Targets::default()),
    };
    let exchange = from.name.sibling(name);
    if !name.is_empty() && machine.queues().exchange(&exchange).is_none() {
        return Err(missing(from, "exchange", name));
    }
    let Traced { queues, suspension, .. } =
        trace(&machine, rights.as_ref(), &exchange, record, &routing_keys(record, &[]));
    let is_unbound = queues.is_empty();
    let queues = queues.into_iter().filter(|(queue, _)| !is_cycle(&history, queue));
    let targets = queues.map(|(queue, hop)| match hop {
        Hop::Binding => Ok((queue, Route::Delegated)),
        // The record's sender has chosen this queue, and no permission was checked for it.
        _ => check_topic(&machine, &queue).map(|()| (queue, Route::Direct)),
    });
    let targets = Targets {
        queues: targets.collect::<Result<_, Error>>()?,
        pending: suspension.map(|suspension| suspension.error()),
    };
    if !targets.queues.is_empty() || targets.pending.is_some() || !letter.copies.is_empty() {
        Ok(targets)
    } else if ignores_keys {
        Err(invalid(
            "its routing key is a header that no broker has verified: set dead_letter_routing_key",
        ))
    } else if let Some(name) = awaited_import(&machine, from, cx.core.now()) {
        Err(invalid(format!(
            "the dead-letter queue {} is not imported and bound yet",
            from.name.sibling(name)
        )))
    } else if is_unbound && name.is_empty() {
        Err(missing(from, "queue", text_header(record, ROUTING_KEY).unwrap_or_default()))
    } else if is_unbound && letter.is_set_aside {
        // An operator creates a missing exchange before its bindings.
        Err(invalid(format!("the dead-letter exchange {exchange} has no binding for it")))
    } else {
        Ok(targets)
    }
}

fn awaited_import<'a>(machine: &Machine, from: &'a Queue, now: Timestamp) -> Option<&'a String> {
    let is_new = |queue: &Arc<Queue>| now.0 - queue.created.0 < BINDING_TIMEOUT_MS;
    from.awaited_queues.iter().find(|name| {
        machine
            .queues()
            .named(&from.name.sibling(name))
            .is_none_or(|queue| queue.id > from.id && is_new(queue))
    })
}

/// The permission to write to a queue is checked by its name, but a queue of that name can be created on
/// any topic that its creator may read.
fn check_topic(machine: &Machine, queue: &Queue) -> Result<(), Error> {
    if machine
        .topic(queue.topic)
        .is_some_and(|topic| topic.name.as_str() == topic_name(&queue.name))
    {
        return Ok(());
    }
    Err(invalid(format!(
        "the dead-letter queue {} must be on the topic of the same name",
        queue.name
    )))
}

/// Whether a record would return to a queue without any worker having rejected it since. It would
/// then circle forever.
fn is_cycle(history: &[Death], target: &Queue) -> bool {
    let by_workers = [DeathReason::Rejected.name(), DeathReason::DeliveryLimit.name()];
    let mut automatic = history.iter().take_while(|death| !by_workers.contains(&&*death.reason));
    automatic.any(|death| *death.queue == *target.name.name)
}

fn missing(from: &Queue, kind: &str, name: &str) -> Error {
    let message = format!("the dead-letter {kind} {} does not exist", from.name.sibling(name));
    Error::new(ErrorCode::ResourceNotFound, message)
}

fn suspended(message: String) -> Error {
    Error::new(ErrorCode::TopicAuthorizationFailed, message)
}
