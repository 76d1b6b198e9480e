//! Finds exchanges, and follows their bindings to the queues.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tidelog_state::queue::{QualifiedName, QueueId};
use tidelog_types::CollectTree;

use super::exchange::{
    Binding, Destination, Exchange, Hop, RoutedHeader, built_in, is_worth_storing,
};
use super::{QueueTables, RouteRef};

impl QueueTables {
    /// Looks up an exchange. The default exchange, whose name is empty, is not one of them.
    #[must_use]
    pub fn exchange(&self, name: &QualifiedName) -> Option<Arc<Exchange>> {
        let new = |kind| Arc::new(Exchange { kind, durable: true, ..Exchange::default() });
        self.exchanges.get(name).cloned().or_else(|| built_in(&name.name).map(new))
    }

    /// The queues that get a record which is published to `exchange`.
    #[must_use]
    pub fn route(
        &self,
        exchange: &QualifiedName,
        key: &str,
        headers: &[RoutedHeader<'_>],
    ) -> BTreeSet<QueueId> {
        self.trace_route(exchange, key, headers).into_keys().collect_tree()
    }

    /// Like [`QueueTables::route`], with the last hop to each queue.
    #[must_use]
    pub fn trace_route(
        &self,
        exchange: &QualifiedName,
        key: &str,
        headers: &[RoutedHeader<'_>],
    ) -> BTreeMap<QueueId, Hop> {
        self.trace_routes(exchange, &[key], headers)
    }

    /// Like [`QueueTables::trace_route`], for a record with several routing keys. An alternate
    /// exchange gets the record only if none of them matches.
    #[must_use]
    pub fn trace_routes(
        &self,
        exchange: &QualifiedName,
        keys: &[&str],
        headers: &[RoutedHeader<'_>],
    ) -> BTreeMap<QueueId, Hop> {
        self.trace_open_routes(exchange, keys, headers, &mut |_| true)
    }

    /// Like [`QueueTables::trace_routes`], as if only the routes existed for which `is_open` holds. It is
    /// called for each route that the record would take.
    pub fn trace_open_routes(
        &self,
        exchange: &QualifiedName,
        keys: &[&str],
        headers: &[RoutedHeader<'_>],
        is_open: &mut dyn FnMut(RouteRef<'_>) -> bool,
    ) -> BTreeMap<QueueId, Hop> {
        let (mut queues, mut visited) = (BTreeMap::new(), BTreeSet::new());
        let mut pending = vec![&*exchange.name];
        while let Some(name) = pending.pop() {
            if name.is_empty() {
                for id in keys.iter().filter_map(|key| self.names.get(&exchange.sibling(key))) {
                    queues.entry(*id).or_insert(Hop::Name);
                }
            }
            let stored = self.exchanges.get_key_value(&exchange.sibling(name));
            let Some((source, current)) = stored.filter(|_| visited.insert(name)) else { continue };
            let mut bindings = current.matching(keys, headers);
            bindings.retain(|binding| is_open(RouteRef::Binding(source, current, binding)));
            let alternate = current.alternate.as_deref().filter(|_| bindings.is_empty());
            pending.extend(alternate.filter(|_| is_open(RouteRef::Alternate(source, current))));
            for binding in bindings {
                match &binding.destination {
                    Destination::Queue(id) => _ = queues.insert(*id, Hop::Binding),
                    Destination::Exchange(name) => pending.push(name),
                }
            }
        }
        queues
    }

    pub(super) fn bindings(&self) -> usize {
        self.exchanges.values().map(|exchange| exchange.bindings.len()).sum()
    }

    pub(crate) fn remove_exchange(&mut self, name: &QualifiedName) {
        if self.exchanges.remove(name).is_some() {
            self.remove_bindings_to(&name.namespace, &Destination::Exchange(name.name.to_string()));
        }
    }

    /// Removes the bindings to a destination, and the exchanges that this leaves unused. It loops
    /// instead of recursing, because a chain of auto-delete exchanges can be long.
    pub(super) fn remove_bindings_to(&mut self, namespace: &str, destination: &Destination) {
        let mut gone = vec![destination.clone()];
        while let Some(destination) = gone.pop() {
            self.exchanges.retain(|name, exchange| {
                let is_stale = |binding: &Binding| binding.destination == destination;
                if *name.namespace != *namespace || !exchange.bindings.iter().any(is_stale) {
                    return true;
                }
                Arc::make_mut(exchange).bindings.retain(|binding| !is_stale(binding));
                Arc::make_mut(exchange).binding_users.retain(|binding, _| !is_stale(binding));
                if exchange.bindings.is_empty() && exchange.auto_delete {
                    gone.push(Destination::Exchange(name.name.to_string()));
                }
                is_worth_storing(name, exchange)
            });
        }
    }
}
