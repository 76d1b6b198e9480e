//! The queues and exchanges that one cluster exports to a mirror in another.

use std::collections::{BTreeMap, BTreeSet};

use prost::Message;
use serde::{Deserialize, Serialize};
use tidelog_core::auth::Resource;
use tidelog_core::request::group_name;
use tidelog_core::{Error, Session};
use tidelog_metadata::Machine;
use tidelog_proto::v1::QueueCheckpoint;
use tidelog_proto::v1::dispatch_request::Operation;
use tidelog_state::queue::{Delegator, SHARE_NAMESPACE_PREFIX};
use tidelog_types::{CollectTree, Timestamp, TopicId};

use super::backup::{check_checkpoint, new_queue};
use super::saved::{SavedExchange, SavedQueue};
use super::{Access, share_groups};
use crate::{
    Binding, Destination, Exchange, QualifiedName, Queue, QueueAccess, QueueId, Start,
    exchange_resource,
};

/// The configs of a share group.
pub type ShareConfigs = BTreeMap<String, String>;

/// A source's queue.
#[derive(Debug)]
pub struct Definition {
    /// As it would be created here. It starts at the earliest record, because a failover can come before its
    /// progress does.
    pub queue: Queue,
    exchanges: Vec<SavedExchange>,
}

/// A source's exchange, with some of its bindings and their users.
#[derive(Debug)]
pub struct Declared {
    /// The exchange's name.
    pub name: QualifiedName,
    /// Its definition.
    pub exchange: Exchange,
    /// Its bindings, each with its user.
    pub bindings: BTreeMap<Binding, Option<Delegator>>,
}

/// What belongs to no single queue. Later releases must keep reading its JSON.
#[derive(Debug, Default, Deserialize, Serialize)]
pub struct Topology {
    exchanges: Vec<Exported>,
    /// The configs of each share group.
    pub share_groups: BTreeMap<String, ShareConfigs>,
    /// The topics of queues that have another user, and so outlive their queues.
    pub used_topics: Vec<String>,
}

#[derive(Debug, Deserialize, Serialize)]
struct Exported {
    namespace: String,
    /// With its bindings to other exchanges.
    exchange: SavedExchange,
    /// The lasting queues that are bound to it.
    queues: BTreeSet<String>,
}

impl Definition {
    /// Parses the definition in a response to `ExportQueue`.
    pub fn parse(name: QualifiedName, topic: TopicId, json: &str) -> Result<Self, Error> {
        let saved = SavedQueue::from_json(json)?;
        let new = new_queue(name, String::new(), &saved, Start::Earliest)?;
        let mut queue = Queue::new(new.name, topic, new.group);
        queue.settings = new.settings;
        queue.owns_topic = saved.owns_topic;
        queue.delegator = saved.delegator();
        queue.awaited_queues = new.awaited_queues;
        queue.source_defaults = new.source_defaults;
        Ok(Self { queue, exchanges: saved.exchanges })
    }

    /// The queue of a share group on the topic `name`.
    pub fn of_share_group(
        group: &str,
        configs: &ShareConfigs,
        name: &str,
        topic: TopicId,
    ) -> Result<Self, Error> {
        let name = QualifiedName::new(&format!("{SHARE_NAMESPACE_PREFIX}{group}"), name);
        let mut queue = Queue::new(name, topic, group_name(group)?);
        queue.settings = share_groups::interpret(configs, Timestamp(0))?.0;
        Ok(Self { queue, exchanges: Vec::new() })
    }

    /// The exchanges and bindings that lead to the queue, which has the id `local` here.
    pub fn exchanges(&self, local: QueueId) -> impl Iterator<Item = Declared> {
        self.exchanges
            .iter()
            .map(move |saved| Declared::new(&self.queue.name.namespace, saved, local))
    }
}

impl Declared {
    fn new(namespace: &str, saved: &SavedExchange, queue: QueueId) -> Self {
        Self {
            name: QualifiedName::new(namespace, &saved.name),
            exchange: saved.without_bindings(),
            bindings: saved.bindings(queue).into_iter().collect_tree(),
        }
    }
}

impl Topology {
    /// As far as the caller may describe it.
    pub fn of(session: &Session, machine: &Machine) -> Self {
        let tables = machine.queues();
        let topic = |id| {
            Some(machine.topic(id)?.name.to_string())
                .filter(|name| session.may_describe(Resource::Topic(name)))
        };
        let is_visible =
            |name: &QualifiedName| session.may_describe(Resource::Topic(&exchange_resource(name)));
        let queue = |binding: &Binding| {
            let Destination::Queue(id) = binding.destination else { return None };
            let queue = tables
                .get(id)
                .filter(|queue| queue.owner.is_none() && !queue.settings.auto_delete)?;
            topic(queue.topic).map(|_| queue.name.name.to_string())
        };
        let exchanges = tables.exchanges_from(QualifiedName::default()).filter(|(name, _)| is_visible(name)).map(|(name, exchange)| {
            let onward = exchange.bindings.iter().filter(|binding| matches!(&binding.destination, Destination::Exchange(next) if is_visible(&name.sibling(next))));
            Exported { namespace: name.namespace.to_string(), exchange: SavedExchange::of(&name.name, exchange, onward), queues: exchange.bindings.iter().filter_map(queue).collect_tree() }
        });
        let groups = tables
            .configured_share_groups()
            .filter(|group| session.may_describe(Resource::Group(group.as_str())));
        Self {
            exchanges: exchanges.collect(),
            share_groups: groups
                .filter_map(|group| {
                    Some((group.to_string(), tables.share_group_configs(group.as_str())?.clone()))
                })
                .collect_tree(),
            used_topics: machine.used_topics().filter_map(topic).collect(),
        }
    }

    /// The exchanges, each with the names of its queues.
    pub fn exchanges(&self) -> impl Iterator<Item = (Declared, &BTreeSet<String>)> {
        self.exchanges.iter().map(|exported| {
            (
                Declared::new(&exported.namespace, &exported.exchange, QueueId::default()),
                &exported.queues,
            )
        })
    }
}

/// Replaces a queue's progress in one partition.
pub async fn set_progress(
    session: &Session,
    name: &QualifiedName,
    partition: u32,
    checkpoint: &QueueCheckpoint,
) -> Result<(), Error> {
    let handle = session.queues().open(name, Access::Work).await?;
    check_checkpoint(checkpoint, &handle.queue().settings)?;
    handle
        .partition(partition)?
        .call(Operation::Restore(checkpoint.encode_to_vec().into()))
        .await
        .map(drop)
}
