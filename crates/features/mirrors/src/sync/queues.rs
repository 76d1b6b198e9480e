//! Copies the queues of a Tidelog source, or the share groups of another.
//!
//! A queue's settings and progress are replaced as a whole. So one that the source has created again needs
//! a new copy only if a fixed setting differs.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::{FutureExt, StreamExt, stream};
use tidelog_core::Error;
use tidelog_core::features::Internals;
use tidelog_core::security::audit::changes::Change;
use tidelog_metadata::{MirrorChange, QueueChange, Section};
use tidelog_proto::v1::{ExportQueueRequest, ExportToMirrorRequest, ExportedQueue};
use tidelog_queues::calls::mirrored::{Definition, Topology};
use tidelog_queues::calls::native::name_of;
use tidelog_queues::rights::named_queue;
use tidelog_queues::{Queue, QueueId};
use tidelog_types::inventory::Kind;
use tidelog_types::{FeatureLevel, Tree};

use super::horizon::{self, Logs};
use super::selection::TopicFilter;
use super::source_queues::{CONCURRENCY, SourceQueue, SourceQueues, change, key, name_in};
use super::{Run, exchanges, queue_progress, share_groups};
use crate::ledger;
use crate::link::Link;
use crate::source::{Layout, failed};

pub(super) async fn copy(
    run: &Run<'_>,
    brokers: &Layout,
    memory: &mut queue_progress::Memory,
) -> Result<(), Error> {
    let link = run.link;
    let mut source = if link.is_native() {
        read(run).boxed().await?
    } else {
        share_groups::read(run, brokers).boxed().await?
    };
    let has_queues = !source.queues.is_empty() || !link.cluster.machine().queues().is_empty();
    let logs =
        if has_queues { horizon::logs(link, &link.layout(None).await?).await } else { Logs::new() };
    source.queues.retain(|queue| logs.contains_key(&queue.topic));
    run.record(
        Section::Queues,
        ledger::added(source.queues.iter().map(|queue| key(&queue.definition.queue.name))),
    )
    .await?;
    follow_deletions(run, &source, &logs).await?;
    let steps = Vec::from_iter(
        source
            .queues
            .iter()
            .map(|queue| async move { Some((define(run, queue).await?, queue)) }.boxed()),
    );
    let defined: Vec<_> = stream::iter(steps).buffered(CONCURRENCY).collect().await;
    let copies = BTreeMap::from_items(defined.into_iter().flatten());
    report_missing_targets(run, &source)?;
    mark_used_topics(run, &source).await;
    share_groups::configure(run, &source.share_groups).await?;
    exchanges::copy(run, &source, &copies).boxed().await?;
    queue_progress::copy(run, &copies, memory).boxed().await
}

async fn read(run: &Run<'_>) -> Result<SourceQueues, Error> {
    let exported =
        run.link.export(ExportToMirrorRequest { topology: true, ..Default::default() }).await?;
    let steps =
        Vec::from_iter(exported.queues.iter().map(|queue| read_queue(run.link, queue).boxed()));
    let outcomes: Vec<_> = stream::iter(steps).buffered(CONCURRENCY).collect().await;
    let mut source = SourceQueues::default();
    for (queue, outcome) in exported.queues.iter().zip(outcomes) {
        match outcome {
            Ok(Some(read)) => source.queues.push(read),
            Ok(None) => {
                _ = source.elsewhere.insert(name_of(queue.queue.clone()), queue.topic.clone())
            }
            Err(error) => {
                let name = name_of(queue.queue.clone());
                run.about(Kind::Queues)
                    .of_topic(&queue.topic)
                    .fail(format_args!("queue {name}: {}", error.message));
                source.unread.insert(name);
            }
        }
    }
    if exported.topology.is_empty() {
        run.about(Kind::Exchanges).note("until the source is upgraded, only exchanges that lead to a copied queue are copied, and no share group configs");
        return Ok(source);
    }
    let topology: Topology = serde_json::from_str(&exported.topology).map_err(failed)?;
    source.share_groups = share_groups::select(run, &source.queues, &topology)?;
    Ok(SourceQueues { topology: Some(topology), ..source })
}

/// Returns `None` unless the queue's topic is copied.
async fn read_queue(link: &Link, queue: &ExportedQueue) -> Result<Option<SourceQueue>, Error> {
    let machine = link.cluster.machine();
    let Some(topic) = machine.topic_by_name(&queue.topic).filter(|topic| link.copies(topic.id))
    else {
        return Ok(None);
    };
    let mut checkpoints = BTreeMap::new();
    let mut json = String::new();
    for partition in 0..topic.partitions.len() as u32 {
        let request = ExportQueueRequest {
            queue: queue.queue.clone(),
            partition,
            with_routes: true,
            with_source_defaults: machine.feature_level() >= FeatureLevel::SAFE_DEFAULTS,
        };
        let exported = link.source.native()?.call(&request).await?;
        if exported.hidden_exchanges > 0 {
            return Err(failed("the source does not let the mirror describe all its exchanges"));
        }
        checkpoints.insert(partition, exported.checkpoint.unwrap_or_default());
        json = exported.definition;
    }
    let mut definition = Definition::parse(name_of(queue.queue.clone()), topic.id, &json)?;
    definition.queue.is_guest = queue.is_guest;
    Ok(Some(SourceQueue { id: queue.id, topic: queue.topic.clone(), definition, checkpoints }))
}

async fn follow_deletions(run: &Run<'_>, source: &SourceQueues, logs: &Logs) -> Result<(), Error> {
    let machine = run.link.cluster.machine();
    let just_adopted = source
        .elsewhere
        .iter()
        .filter(|(_, topic)| logs.contains_key(*topic))
        .map(|(name, _)| name);
    let listed = BTreeSet::from_items(
        source
            .queues
            .iter()
            .map(|queue| &queue.definition.queue.name)
            .chain(&source.unread)
            .chain(just_adopted),
    );
    for topic in Vec::from_iter(logs.keys().filter_map(|name| machine.topic_by_name(name))) {
        let scope = run.about(Kind::Queues).of_topic(topic.name.as_str());
        for queue in Vec::from_iter(
            machine
                .queues()
                .on_topic(topic.id)
                .filter(|queue| !listed.contains(&queue.name) && queue.owner.is_none()),
        ) {
            if run.ledger.has(Section::Queues, &key(&queue.name)) {
                scope
                    .apply(
                        format!("the deletion of queue {}", queue.name),
                        delete(run.link, queue).boxed(),
                    )
                    .await;
            } else {
                scope.note(format_args!(
                    "queue {} exists here, but the source does not list it",
                    queue.name
                ));
            }
        }
    }
    let is_gone = |key: &str| {
        name_in(key).is_none_or(|name| {
            !listed.contains(&name) && run.link.cluster.machine().queues().named(&name).is_none()
        })
    };
    run.record(Section::Queues, ledger::removed(&run.ledger, Section::Queues, is_gone)).await
}

/// Creates or changes the copy of a queue, and returns its id.
async fn define(run: &Run<'_>, source: &SourceQueue) -> Option<QueueId> {
    let link = run.link;
    let wanted = &source.definition.queue;
    let name = &wanted.name;
    let scope = run.about(Kind::Queues).of_topic(&source.topic);
    let find = || link.cluster.machine().queues().named(name).cloned();
    let fits = |local: &Queue| {
        local.topic == wanted.topic
            && local.settings.ordered == wanted.settings.ordered
            && local.settings.has_same_lanes(&wanted.settings)
            && local.source_defaults == wanted.source_defaults
            && (source.id == 0
                || (local.is_guest, local.owns_topic) == (wanted.is_guest, wanted.owns_topic))
    };
    match find() {
        Some(local) if !link.copies(local.topic) => scope.fail(format_args!(
            "queue {name} already exists here on another topic: delete it here"
        )),
        Some(local)
            if fits(&local)
                && local.settings == wanted.settings
                && local.delegator == wanted.delegator => {}
        Some(local) if fits(&local) => {
            let configure = QueueChange::Redirect(
                local.id,
                Box::new(wanted.settings.clone()),
                wanted.delegator.clone(),
            );
            scope
                .apply(
                    format!("the settings of queue {name}"),
                    change(link, configure, name).boxed(),
                )
                .await;
        }
        outdated => {
            let replace = async {
                if let Some(outdated) = outdated {
                    delete(link, &outdated).await?;
                }
                change(link, QueueChange::Create(Box::new(wanted.clone()), None), name).await
            };
            scope.apply(format!("queue {name}"), replace.boxed()).await;
        }
    }
    find().filter(|local| fits(local)).map(|local| local.id)
}

async fn delete(link: &Link, queue: &Queue) -> Result<(), Error> {
    if !queue.owns_topic {
        return change(link, QueueChange::Delete(queue.id), &queue.name).await;
    }
    let audit = Change::new("DeleteQueue", "Queue", &queue.name, "");
    link.core.own_session().audited([audit], link.change(MirrorChange::DropQueue(queue.id))).await
}

/// Asks for consent to the dead-letter queues that the patterns leave out, and notes the other missing ones.
fn report_missing_targets(run: &Run<'_>, source: &SourceQueues) -> Result<(), Error> {
    let machine = run.link.cluster.machine();
    let filter = TopicFilter::new(&run.link.settings)?;
    let is_left_out = |name: &&String| {
        let mode = machine.topic_by_name(name).and_then(|own| machine.mirrors().mode(own.id));
        !filter.is_match(name) && mode.is_none_or(|mode| mode.mirror != run.link.name)
    };
    for SourceQueue { topic, definition: Definition { queue, .. }, .. } in &source.queues {
        let scope = run.about(Kind::Queues).of_topic(topic);
        let name = &queue.name;
        let targets = queue
            .awaited_queues
            .iter()
            .map(String::as_str)
            .chain(named_queue(&queue.settings.dead_letter));
        for target in targets.map(|target| name.sibling(target)) {
            if let Some(letters) = source.elsewhere.get(&target).filter(is_left_out) {
                scope.ask(
                    &format!("dead-letters:{letters}"),
                    format_args!("the dead letters of queue {name} are not copied: add topic {letters} to --topics"),
                );
            } else if machine.queues().named(&target).is_none() {
                scope.note(format_args!("queue {name} lacks its dead-letter queue {target}"));
            }
        }
    }
    Ok(())
}

/// The first queue of an unused topic would get the records that the source's deleted queue has finished.
async fn mark_used_topics(run: &Run<'_>, source: &SourceQueues) {
    let link = run.link;
    let machine = link.cluster.machine();
    let Some(topology) = source.topology.as_ref() else {
        return;
    };
    for name in &topology.used_topics {
        if let Some(topic) = machine
            .topic_by_name(name)
            .filter(|topic| link.copies(topic.id) && machine.awaits_first_queue(topic.id))
        {
            run.about(Kind::Queues)
                .of_topic(name)
                .apply(
                    format!("the start of the next queue on topic {name}"),
                    link.change(MirrorChange::MarkUsed(topic.id)).boxed(),
                )
                .await;
        }
    }
}
