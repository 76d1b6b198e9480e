//! The changes to queues and exchanges. Each is safe to propose again.

use std::collections::BTreeMap;
use std::sync::Arc;

use tidelog_state::Rejection;
use tidelog_state::queue::{Delegator, QualifiedName, Queue, QueueId, QueueSettings};
use tidelog_types::{BrokerId, ErrorCode, FeatureLevel, GroupName, TopicId};

use super::exchange::is_worth_storing;
use super::{
    Amendment, BINDINGS_MAX, Binding, Destination, EXCHANGES_MAX, Exchange, QueueTables, RouteId,
    not_found,
};

/// A change to the queues or exchanges.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum QueueChange {
    /// Creates a queue, and its topic if one is given. It does nothing if the name is taken, so the
    /// proposer must compare the resulting queue with the one that it asked for. A queue that has the id of
    /// its topic's [placeholder](Queue::is_placeholder) takes over that one's progress.
    Create(Box<Queue>, Option<NewQueueTopic>),
    /// Replaces all settings of a queue, and so undoes a concurrent change. See `Amend`.
    Configure(QueueId, Box<QueueSettings>),
    /// Deletes a queue, and [possibly](Machine::deletes_topic_with) its topic.
    Delete(QueueId),
    /// Creates an exchange without bindings. It does nothing if the name is taken.
    CreateExchange(QualifiedName, Exchange),
    /// Deletes an exchange, and the bindings from and to it.
    DeleteExchange(QualifiedName),
    /// Adds a binding to an exchange.
    Bind(QualifiedName, Binding),
    /// Removes a binding from an exchange.
    Unbind(QualifiedName, Binding),
    /// Replaces the configs of a Kafka share group.
    ConfigureShareGroup(GroupName, BTreeMap<String, String>),
    /// Like `Configure`, for settings with a new dead-letter target, and the user who chose it.
    Redirect(QueueId, Box<QueueSettings>, Option<Delegator>),
    /// Like `Bind`, and gives the binding this user even if it exists.
    BindAs(QualifiedName, Binding, Delegator),
    /// Replaces the user of a route.
    SetUser(RouteId, Option<Delegator>),
    /// Changes some settings of a queue. Fails with `CONDITION_FAILED` if a concurrent change conflicts.
    Amend(QueueId, Box<Amendment>),
    /// Sets some configs of a Kafka share group, and removes those without a value.
    AmendShareGroup(GroupName, BTreeMap<String, Option<String>>),
    /// Records that something besides their queues reads these topics.
    ShareTopics(Vec<TopicId>),
}

impl QueueChange {
    /// The feature level that the change needs.
    pub(crate) fn level(&self) -> FeatureLevel {
        match self {
            Self::Amend(..) | Self::AmendShareGroup(..) | Self::ShareTopics(_) => {
                FeatureLevel::SAFE_DEFAULTS
            }
            Self::BindAs(..) | Self::SetUser(..) => FeatureLevel::ROUTES,
            Self::CreateExchange(_, exchange) if exchange.alternate_user.is_some() => {
                FeatureLevel::ROUTES
            }
            Self::Create(queue, _) if !queue.awaited_queues.is_empty() => FeatureLevel::ROUTES,
            Self::Create(queue, _) if queue.settings.has_lanes() => FeatureLevel::PRIORITIES,
            Self::Configure(_, settings) | Self::Redirect(_, settings, _)
                if settings.has_lanes() =>
            {
                FeatureLevel::PRIORITIES
            }
            Self::Create(queue, _) if queue.has_permissions() => FeatureLevel::PROTECTION,
            Self::Redirect(..) => FeatureLevel::PROTECTION,
            _ => FeatureLevel::QUEUES,
        }
    }
}

/// The topic of a new queue. The fields are those of [`Command::CreateTopic`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NewQueueTopic {
    /// The topic's name.
    pub name: String,
    /// The number of partitions, or `None` for the default.
    pub partitions: Option<u32>,
    /// The number of replicas per partition, or `None` for the default.
    pub replication_factor: Option<u32>,
    /// Config overrides.
    pub configs: Vec<(String, String)>,
    /// The random starting position for placement.
    pub rotation: u32,
    /// The brokers that the proposer cannot reach.
    pub unreachable: Vec<BrokerId>,
}

impl QueueTables {
    pub(crate) fn configure(
        &mut self,
        id: QueueId,
        settings: &QueueSettings,
    ) -> Result<&mut Queue, Rejection> {
        let queue = self.queues.get_mut(&id).ok_or_else(|| not_found("the queue was deleted"))?;
        if settings.ordered != queue.settings.ordered {
            let message = format!("cannot change whether queue {} is ordered", queue.name);
            return Err(Rejection::new(ErrorCode::InvalidConfig, message));
        }
        if !settings.has_same_lanes(&queue.settings) {
            let message = format!(
                "cannot change the priorities of queue {}, or whether it has a byte limit",
                queue.name
            );
            return Err(Rejection::new(ErrorCode::InvalidConfig, message));
        }
        let queue = Arc::make_mut(queue);
        if queue.settings.dead_letter != settings.dead_letter {
            queue.awaited_queues.clear();
        }
        queue.settings = settings.clone();
        Ok(queue)
    }

    pub(crate) fn create_exchange(
        &mut self,
        name: &QualifiedName,
        new: &Exchange,
    ) -> Result<(), Rejection> {
        if self.exchange(name).is_none() {
            below(self.exchanges.len(), EXCHANGES_MAX, "the cluster", "exchanges")?;
            let exchange =
                Exchange { bindings: [].into(), binding_users: [].into(), ..new.clone() };
            self.exchanges.insert(name.clone(), Arc::new(exchange));
        }
        Ok(())
    }

    pub(crate) fn bind(
        &mut self,
        name: &QualifiedName,
        binding: &Binding,
    ) -> Result<(), Rejection> {
        let find = |name: &QualifiedName| {
            self.exchange(name).ok_or_else(|| not_found(&format!("exchange {name} does not exist")))
        };
        let exchange = find(name)?;
        match &binding.destination {
            Destination::Exchange(other) => drop(find(&name.sibling(other))?),
            Destination::Queue(id) => {
                let queue = self.get(*id).filter(|queue| queue.name.namespace == name.namespace);
                queue.ok_or_else(|| not_found("the queue was deleted"))?;
            }
        }
        if !exchange.bindings.contains(binding) {
            below(self.bindings(), BINDINGS_MAX, "the cluster", "bindings")?;
            let stored = self.exchanges.entry(name.clone()).or_insert(exchange);
            Arc::make_mut(stored).bindings.insert(binding.clone());
        }
        Ok(())
    }

    pub(crate) fn unbind(&mut self, name: &QualifiedName, binding: &Binding) {
        let Some(exchange) = self.exchanges.get_mut(name) else { return };
        Arc::make_mut(exchange).binding_users.remove(binding);
        if !Arc::make_mut(exchange).bindings.remove(binding) || is_worth_storing(name, exchange) {
            return;
        }
        if exchange.auto_delete {
            self.remove_exchange(name);
        } else {
            self.exchanges.remove(name);
        }
    }

    pub(crate) fn configure_share_group(
        &mut self,
        group: &GroupName,
        configs: &BTreeMap<String, String>,
    ) -> Result<(), Rejection> {
        if configs.is_empty() {
            self.share_groups.remove(group);
            return Ok(());
        }
        if !self.share_groups.contains_key(group) {
            let count = self.share_groups.len();
            below(count, EXCHANGES_MAX, "the cluster", "share groups with configs")?;
        }
        self.share_groups.insert(group.clone(), configs.clone());
        Ok(())
    }
}

pub(crate) fn below(count: usize, max: usize, holder: &str, what: &str) -> Result<(), Rejection> {
    if count < max {
        return Ok(());
    }
    let message = format!("{holder} is at its limit of {max} {what}");
    Err(Rejection::new(ErrorCode::InvalidRequest, message))
}
