//! The JSON form of a queue's definition in a backup. Later releases must keep reading it.

use std::collections::BTreeMap;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};
use tidelog_core::{Error, invalid};
use tidelog_state::queue::Delegator;

use crate::{
    Binding, DeadLetterTarget, Destination, Exchange, ExchangeKind, HeaderMatch, Overflow, Queue,
    QueueId, QueueSettings,
};

/// An unknown field is an error, because ignoring it could change what the queue drops.
#[derive(Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(super) struct SavedQueue {
    pub(super) owns_topic: bool,
    lease_ms: u64,
    delivery_limit: Option<u64>,
    backoff_min_ms: u64,
    backoff_max_ms: u64,
    ordered: bool,
    ttl_ms: Option<u64>,
    discards_expired: bool,
    dead_letter: Option<SavedTarget>,
    dedup_window_ms: Option<u64>,
    length_max: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    length_bytes_max: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    priority_max: Option<u8>,
    rejects_overflow: bool,
    single_active_consumer: bool,
    auto_delete: bool,
    expires_ms: Option<u64>,
    read_committed: bool,
    attributes: BTreeMap<String, String>,
    delegator: Option<SavedUser>,
    /// The queues that the dead-letter exchange leads to.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) dead_letter_queues: Vec<String>,
    /// See [`Queue::source_defaults`].
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) source_defaults: BTreeMap<String, u64>,
    pub(super) exchanges: Vec<SavedExchange>,
}

#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
struct SavedUser {
    user: String,
    groups: Vec<String>,
    host: Option<IpAddr>,
}

#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields, rename_all = "snake_case")]
enum SavedTarget {
    Queue(String),
    Exchange { name: String, routing_key: Option<String> },
}

#[derive(Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(super) struct SavedExchange {
    pub(super) name: String,
    kind: SavedKind,
    durable: bool,
    auto_delete: bool,
    internal: bool,
    alternate: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    alternate_user: Option<SavedUser>,
    bindings: Vec<SavedBinding>,
}

#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
#[serde(rename_all = "snake_case")]
enum SavedKind {
    Direct,
    Fanout,
    Topic,
    Headers,
}

#[derive(Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
struct SavedBinding {
    routing_key: String,
    /// `None` if the binding leads to the queue.
    to_exchange: Option<String>,
    matches_any: bool,
    headers: BTreeMap<String, Option<Vec<u8>>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    user: Option<SavedUser>,
}

impl SavedQueue {
    pub(super) fn of(queue: &Queue, exchanges: Vec<SavedExchange>) -> Self {
        let settings = queue.settings.clone();
        Self {
            owns_topic: queue.owns_topic,
            lease_ms: settings.lease_ms,
            delivery_limit: settings.delivery_limit,
            backoff_min_ms: settings.backoff_min_ms,
            backoff_max_ms: settings.backoff_max_ms,
            ordered: settings.ordered,
            ttl_ms: settings.ttl_ms,
            discards_expired: settings.discards_expired,
            dead_letter: match settings.dead_letter {
                DeadLetterTarget::Queue(name) => Some(SavedTarget::Queue(name)),
                DeadLetterTarget::Exchange(name, routing_key) => {
                    Some(SavedTarget::Exchange { name, routing_key })
                }
                _ => None,
            },
            dedup_window_ms: settings.dedup_window_ms,
            length_max: settings.length_max,
            length_bytes_max: settings.length_bytes_max,
            priority_max: Some(settings.priority_max).filter(|max| *max > 0),
            rejects_overflow: settings.overflow == Overflow::Reject,
            single_active_consumer: settings.single_active_consumer,
            auto_delete: settings.auto_delete,
            expires_ms: settings.expires_ms,
            read_committed: settings.read_committed,
            attributes: settings.attributes,
            delegator: queue.delegator.as_ref().map(SavedUser::of),
            dead_letter_queues: Vec::new(),
            source_defaults: BTreeMap::new(),
            exchanges,
        }
    }

    pub(super) fn delegator(&self) -> Option<Delegator> {
        self.delegator.as_ref().map(SavedUser::delegator)
    }

    /// Removes the users of all routes.
    pub(super) fn forget_users(&mut self) {
        self.delegator = None;
        self.exchanges.iter_mut().for_each(SavedExchange::forget_users);
    }

    pub(super) fn to_json(&self) -> String {
        serde_json::to_string(self).expect("all keys are text")
    }

    pub(super) fn from_json(json: &str) -> Result<Self, Error> {
        serde_json::from_str(json)
            .map_err(|err| invalid(format!("invalid queue definition: {:.300}", err.to_string())))
    }

    pub(super) fn settings(&self) -> QueueSettings {
        let mut settings = QueueSettings {
            lease_ms: self.lease_ms,
            delivery_limit: self.delivery_limit,
            backoff_min_ms: self.backoff_min_ms,
            backoff_max_ms: self.backoff_max_ms,
            ordered: self.ordered,
            ttl_ms: self.ttl_ms,
            discards_expired: self.discards_expired,
            dead_letter: match self.dead_letter.clone() {
                Some(SavedTarget::Queue(name)) => DeadLetterTarget::Queue(name),
                Some(SavedTarget::Exchange { name, routing_key }) => {
                    DeadLetterTarget::Exchange(name, routing_key)
                }
                None => DeadLetterTarget::Discard,
            },
            dedup_window_ms: self.dedup_window_ms,
            length_max: self.length_max,
            length_bytes_max: self.length_bytes_max,
            priority_max: self.priority_max.unwrap_or_default(),
            overflow: if self.rejects_overflow { Overflow::Reject } else { Overflow::DropHead },
            single_active_consumer: self.single_active_consumer,
            auto_delete: self.auto_delete,
            expires_ms: self.expires_ms,
            read_committed: self.read_committed,
            ..QueueSettings::default()
        };
        settings.attributes.clone_from(&self.attributes);
        settings
    }
}

impl SavedUser {
    fn of(delegator: &Delegator) -> Self {
        let Delegator { user, groups, host, .. } = delegator.clone();
        Self { user, groups, host }
    }

    fn delegator(&self) -> Delegator {
        let mut delegator = Delegator::default();
        delegator.user.clone_from(&self.user);
        delegator.groups.clone_from(&self.groups);
        delegator.host = self.host;
        delegator
    }
}

impl SavedExchange {
    /// Removes the users of the exchange's routes.
    pub(super) fn forget_users(&mut self) {
        self.alternate_user = None;
        self.bindings.iter_mut().for_each(|binding| binding.user = None);
    }

    pub(super) fn of<'a>(
        name: &str,
        exchange: &Exchange,
        bindings: impl Iterator<Item = &'a Binding>,
    ) -> Self {
        let save = |binding: &Binding| SavedBinding {
            routing_key: binding.routing_key.clone(),
            to_exchange: match &binding.destination {
                Destination::Exchange(name) => Some(name.clone()),
                _ => None,
            },
            matches_any: binding.header_match == HeaderMatch::Any,
            headers: binding.headers.clone(),
            user: exchange.user_of(binding).map(SavedUser::of),
        };
        Self {
            name: name.to_owned(),
            kind: match exchange.kind {
                ExchangeKind::Fanout => SavedKind::Fanout,
                ExchangeKind::Topic => SavedKind::Topic,
                ExchangeKind::Headers => SavedKind::Headers,
                _ => SavedKind::Direct,
            },
            durable: exchange.durable,
            auto_delete: exchange.auto_delete,
            internal: exchange.internal,
            alternate: exchange.alternate.clone(),
            alternate_user: exchange.alternate_user.as_ref().map(SavedUser::of),
            bindings: bindings.map(save).collect(),
        }
    }

    pub(super) fn without_bindings(&self) -> Exchange {
        let mut exchange = Exchange::default();
        exchange.kind = match self.kind {
            SavedKind::Direct => ExchangeKind::Direct,
            SavedKind::Fanout => ExchangeKind::Fanout,
            SavedKind::Topic => ExchangeKind::Topic,
            SavedKind::Headers => ExchangeKind::Headers,
        };
        exchange.durable = self.durable;
        exchange.auto_delete = self.auto_delete;
        exchange.internal = self.internal;
        exchange.alternate.clone_from(&self.alternate);
        exchange.alternate_user = self.alternate_user.as_ref().map(SavedUser::delegator);
        exchange
    }

    /// The bindings with their users, for a queue that now has the id `queue`.
    pub(super) fn bindings(&self, queue: QueueId) -> Vec<(Binding, Option<Delegator>)> {
        let restore = |saved: &SavedBinding| {
            let to = saved.to_exchange.clone();
            let destination = to.map_or(Destination::Queue(queue), Destination::Exchange);
            let mut binding = Binding::new(destination, &saved.routing_key);
            binding.header_match =
                if saved.matches_any { HeaderMatch::Any } else { HeaderMatch::All };
            binding.headers.clone_from(&saved.headers);
            (binding, saved.user.as_ref().map(SavedUser::delegator))
        };
        self.bindings.iter().map(restore).collect()
    }
}
