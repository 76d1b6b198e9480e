//! The calls of `QueueBackupService`. An import is authorized like the declarations that it stands for.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use prost::Message;
use tidelog_core::auth::{self, Resource};
use tidelog_core::features::Internals;
use tidelog_core::request::{at_most, group_name};
use tidelog_core::security::audit::changes::Change;
use tidelog_core::{Error, Session, invalid};
use tidelog_metadata::{AWAITED_QUEUES_MAX, Machine, QueueChange, QueueTables};
use tidelog_proto::v1;
use tidelog_proto::v1::dispatch_request::Operation;
use tidelog_state::queue::{Delegator, ENTRIES_PER_QUEUE_MAX, SHARE_NAMESPACE_PREFIX};
use tidelog_types::{CollectTree, ErrorCode};

use super::native::{name_of, open};
use super::route_users::may_see_user;
use super::saved::{SavedExchange, SavedQueue};
use super::{Access, NewQueue, QueueHandle};
use crate::calls::maker::Maker;
use crate::{
    Binding, DeadLetterTarget, Destination, Exchange, QualifiedName, Queue, QueueAccess, QueueId,
    QueueSettings, Start, exchange_resource,
};

/// Returns a queue's definition, and its progress in one partition.
pub async fn export(
    session: &Session,
    request: v1::ExportQueueRequest,
) -> Result<v1::ExportQueueResponse, Error> {
    let handle = open(session, request.queue, Access::Describe).await?;
    let queue = handle.queue();
    if queue.owner.is_some() {
        return Ok(v1::ExportQueueResponse::default());
    }
    let exported = handle.partition(request.partition)?.call(Operation::Export(true)).await?;
    let checkpoint = v1::QueueCheckpoint::decode(exported.progress)
        .map_err(|err| Error::new(ErrorCode::UnknownServerError, err.to_string()))?;
    let machine = session.core.cluster()?.machine();
    let all = machine.queues().exchanges_in(&queue.name.namespace);
    let mut exchanges =
        exchanges_of(queue, &all.map(|(name, it)| (&*name.name, &**it)).collect_tree());
    let count = exchanges.len();
    exchanges.retain(|exchange| {
        let resource = exchange_resource(&queue.name.sibling(&exchange.name));
        session.may_describe(Resource::Topic(&resource))
    });
    let mut saved = SavedQueue::of(queue, exchanges);
    if request.with_source_defaults {
        saved.source_defaults = machine.defaults_to_export(queue);
    }
    if !may_see_user(session, handle.topic()) {
        saved.forget_users();
    }
    if request.with_routes {
        saved.dead_letter_queues = dead_letter_queues(session, &machine, queue);
    } else {
        saved.exchanges.iter_mut().for_each(SavedExchange::forget_users);
    }
    Ok(v1::ExportQueueResponse {
        hidden_exchanges: (count - saved.exchanges.len()) as u32,
        definition: saved.to_json(),
        checkpoint: Some(checkpoint),
    })
}

pub(crate) async fn import(
    session: &Session,
    request: v1::ImportQueueRequest,
) -> Result<v1::ImportQueueResponse, Error> {
    let name = name_of(request.queue);
    super::declare::check_name("queue", &name)?;
    let saved = SavedQueue::from_json(&request.definition)?;
    let checkpoint = request.checkpoint.unwrap_or_default();
    check_checkpoint(&checkpoint, &saved.settings())?;

    // Until its progress is restored, the queue must not expire or evict records that it had finished.
    let mut new = new_queue(name, request.topic, &saved, Start::Latest)?;
    let queues = session.queues();
    queues.authorize(Access::Work, &new.topic, new.group.as_str(), false)?;
    session.core.cluster()?.find_fresh(&new.topic, request.partition, "").await?;
    new.maker = restored_user(session, saved.delegator())?;
    let handle = declare_on_topic(session, &new, &saved).await?;
    if !checkpoint.lanes.is_empty() && !handle.queue().settings.has_same_lanes(&new.settings) {
        let message = format!("queue {} already exists with other priorities or limits", new.name);
        return Err(Error::new(ErrorCode::DuplicateResource, message));
    }
    handle.authorize(Access::Work)?;
    let target = handle.partition(request.partition)?;
    let detail = format!("partition={}", request.partition);
    let change = Change::new("ImportQueue", "Queue", &new.name, detail);
    let restore = target.call(Operation::Restore(checkpoint.encode_to_vec().into()));
    session.audited([change], restore).await?;
    restore_exchanges(&handle, &saved.exchanges).await?;
    Ok(v1::ImportQueueResponse {})
}

pub(super) fn new_queue(
    name: QualifiedName,
    topic: String,
    saved: &SavedQueue,
    start: Start,
) -> Result<NewQueue, Error> {
    let mut new = NewQueue::new(name, saved.settings());
    new.topic = topic;
    new.owned_its_topic = saved.owns_topic;
    new.is_restored = true;
    new.source_defaults.clone_from(&saved.source_defaults);
    new.start = start;
    new.awaited_queues.clone_from(&saved.dead_letter_queues);
    new.is_start_chosen = true;
    if let Some(id) = new.name.namespace.strip_prefix(SHARE_NAMESPACE_PREFIX) {
        new.group = group_name(id)?;
    }
    Ok(new)
}

/// An importer who may not name other users becomes the user of the routes.
fn restored_user(session: &Session, user: Option<Delegator>) -> Result<Maker, Error> {
    if !session.is_allowed(auth::Operation::Alter, Resource::Cluster) {
        return Ok(Maker::Caller);
    }
    match Maker::named(session, user) {
        Err(error) if error.error_code() == Ok(ErrorCode::ClusterAuthorizationFailed) => {
            Ok(Maker::Caller)
        }
        named => named,
    }
}

/// Checks the limits of the exchanges first, so that an invalid definition changes nothing.
async fn declare_on_topic(
    session: &Session,
    new: &NewQueue,
    saved: &SavedQueue,
) -> Result<QueueHandle, Error> {
    let empty = QueueTables::default();
    for exchange in &saved.exchanges {
        let name = new.name.sibling(&exchange.name);
        empty
            .check(&QueueChange::CreateExchange(name.clone(), exchange.without_bindings()))
            .map_err(invalid)?;
        for (binding, user) in exchange.bindings(QueueId::default()) {
            empty
                .check(&QueueChange::BindAs(name.clone(), binding, user.unwrap_or_default()))
                .map_err(invalid)?;
        }
    }
    let handle = session.queues().declare(new).await?;
    if handle.topic() != new.topic {
        let message = format!("queue {} already exists on another topic", new.name);
        return Err(Error::new(ErrorCode::DuplicateResource, message));
    }
    Ok(handle)
}

pub(super) fn check_checkpoint(
    checkpoint: &v1::QueueCheckpoint,
    settings: &QueueSettings,
) -> Result<(), Error> {
    let fits = |lane: &v1::QueueLane| {
        settings.has_lanes()
            && lane.priority <= settings.priority_max.into()
            && (0..=checkpoint.next_offset).contains(&lane.next_offset)
    };
    let lanes = &checkpoint.lanes;
    if !lanes.iter().all(fits) || !lanes.is_sorted_by(|low, high| low.priority < high.priority) {
        return Err(invalid(
            "the lanes of a checkpoint must ascend through the queue's priorities, and start at or below next_offset",
        ));
    }
    at_most(checkpoint.unfinished.len(), ENTRIES_PER_QUEUE_MAX, "unfinished records")?;
    let offsets = checkpoint.unfinished.iter().map(|record| record.offset);
    let offsets = [-1].into_iter().chain(offsets).chain([checkpoint.next_offset]);
    match offsets.is_sorted_by(|earlier, later| earlier < later) {
        true => Ok(()),
        false => Err(invalid("the offsets of a checkpoint must ascend from 0 to next_offset")),
    }
}

/// The exchanges from which a record can reach `queue`, each with the bindings on that way.
///
/// The dead-letter exchange belongs to the backups of the queues that it leads to. Restored without
/// its bindings, it would drop the dead letters.
fn exchanges_of(queue: &Queue, all: &BTreeMap<&str, &Exchange>) -> Vec<SavedExchange> {
    let leads_on = |binding: &Binding, found: &BTreeSet<&str>| match &binding.destination {
        Destination::Exchange(name) => found.contains(name.as_str()),
        destination => *destination == Destination::Queue(queue.id),
    };
    let mut found = BTreeSet::new();
    loop {
        let before = found.len();
        for (name, exchange) in all {
            if exchange.alternate.as_deref().is_some_and(|alternate| found.contains(alternate))
                || exchange.bindings.iter().any(|binding| leads_on(binding, &found))
            {
                found.insert(*name);
            }
        }
        if found.len() == before {
            break;
        }
    }
    let saved = all.iter().filter(|(name, _)| found.contains(*name));
    let save = |(name, exchange): (&&str, &&Exchange)| {
        let bindings = exchange.bindings.iter().filter(|binding| leads_on(binding, &found));
        SavedExchange::of(name, exchange, bindings)
    };
    saved.map(save).collect()
}

/// The lasting queues that the dead-letter exchange of `queue` leads to, as far as the caller may describe them.
fn dead_letter_queues(session: &Session, machine: &Machine, queue: &Queue) -> Vec<String> {
    let DeadLetterTarget::Exchange(first, _) = &queue.settings.dead_letter else {
        return Vec::new();
    };
    let is_listed = |other: &&Arc<Queue>| {
        other.id != queue.id
            && other.owner.is_none()
            && !other.settings.auto_delete
            && machine
                .topic(other.topic)
                .is_some_and(|topic| session.may_describe(Resource::Topic(topic.name.as_str())))
    };
    let mut names = BTreeSet::new();
    let mut visited = BTreeSet::new();
    let mut pending = vec![first.clone()];
    while let Some(name) = pending.pop() {
        let Some(exchange) =
            machine.queues().exchange(&queue.name.sibling(&name)).filter(|_| visited.insert(name))
        else {
            continue;
        };
        pending.extend(exchange.alternate.clone());
        for binding in &exchange.bindings {
            match &binding.destination {
                Destination::Exchange(next) => pending.push(next.clone()),
                Destination::Queue(id) => names.extend(
                    machine
                        .queues()
                        .get(*id)
                        .filter(is_listed)
                        .map(|other| other.name.name.to_string()),
                ),
            }
        }
    }
    names.into_iter().take(AWAITED_QUEUES_MAX).collect()
}

/// Declares all exchanges before any binding, because a binding can lead to one of them.
async fn restore_exchanges(handle: &QueueHandle, saved: &[SavedExchange]) -> Result<(), Error> {
    let (queues, queue) = (&handle.queues, handle.queue());
    for exchange in saved {
        let (name, new) = (queue.name.sibling(&exchange.name), exchange.without_bindings());
        let kind = new.kind;
        let maker = restored_user(&queues.session, new.alternate_user.clone())?;
        if queues.declare_exchange_as(&name, new, maker).await?.kind != kind {
            let message = format!("exchange {name} already exists, but its type is not {kind:?}");
            return Err(Error::new(ErrorCode::DuplicateResource, message));
        }
    }
    for exchange in saved {
        let name = queue.name.sibling(&exchange.name);
        for (binding, user) in exchange.bindings(queue.id) {
            queues.bind_as(&name, binding, restored_user(&queues.session, user)?).await?;
        }
    }
    Ok(())
}
