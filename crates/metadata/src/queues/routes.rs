//! Routes and their users. A route moves records on behalf of the user who made it: it is a queue's
//! dead-letter target, a binding, or an alternate exchange.

use std::ops::Bound;
use std::sync::Arc;

use tidelog_state::queue::{DeadLetterTarget, Delegator, QualifiedName, Queue, QueueId};

use super::{Binding, Exchange, QueueTables};

/// Identifies a route.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RouteId {
    /// The dead letters of a queue.
    DeadLetters(QueueId),
    /// The way from an exchange to its alternate.
    Alternate(QualifiedName),
    /// A binding of an exchange.
    Binding(QualifiedName, Binding),
}

/// An existing route. The variants are those of [`RouteId`].
#[derive(Clone, Copy, Debug)]
pub enum RouteRef<'a> {
    /// From a queue.
    DeadLetters(&'a Queue),
    /// From an exchange that has an alternate.
    Alternate(&'a QualifiedName, &'a Exchange),
    /// From an exchange, through one of its bindings.
    Binding(&'a QualifiedName, &'a Exchange, &'a Binding),
}

impl<'a> RouteRef<'a> {
    /// The route's id.
    #[must_use]
    pub fn id(self) -> RouteId {
        match self {
            Self::DeadLetters(queue) => RouteId::DeadLetters(queue.id),
            Self::Alternate(name, _) => RouteId::Alternate(name.clone()),
            Self::Binding(name, _, binding) => RouteId::Binding(name.clone(), binding.clone()),
        }
    }

    /// The queue or exchange at which the route starts.
    #[must_use]
    pub const fn source(self) -> &'a QualifiedName {
        match self {
            Self::DeadLetters(queue) => &queue.name,
            Self::Alternate(name, _) | Self::Binding(name, ..) => name,
        }
    }

    /// The route's user. It has none if it was made without access control, or by an earlier release.
    #[must_use]
    pub fn user(self) -> Option<&'a Delegator> {
        match self {
            Self::DeadLetters(queue) => queue.delegator.as_ref(),
            Self::Alternate(_, exchange) => exchange.alternate_user.as_ref(),
            Self::Binding(_, exchange, binding) => exchange.user_of(binding),
        }
    }
}

impl Exchange {
    /// The user of one of the exchange's bindings.
    #[must_use]
    pub fn user_of(&self, binding: &Binding) -> Option<&Delegator> {
        self.binding_users.get(binding).map(Arc::as_ref)
    }
}

impl QueueTables {
    /// The routes that follow `after`, which need not exist. Those of queues come first.
    pub fn routes<'a>(&'a self, after: Option<&'a RouteId>) -> impl Iterator<Item = RouteRef<'a>> {
        let (last_queue, last_exchange, last_binding) = match after {
            None => (QueueId(0), None, None),
            Some(RouteId::DeadLetters(id)) => (*id, None, None),
            Some(RouteId::Alternate(name)) => (QueueId(u64::MAX), Some(name), None),
            Some(RouteId::Binding(name, binding)) => (QueueId(u64::MAX), Some(name), Some(binding)),
        };
        let queues = self.queues.range((Bound::Excluded(last_queue), Bound::Unbounded));
        let queues =
            queues.filter(|(_, queue)| queue.settings.dead_letter != DeadLetterTarget::Discard);
        let of_exchange = move |(name, exchange): (&'a QualifiedName, &'a Arc<Exchange>)| {
            let is_begun = Some(name) == last_exchange;
            let alternate = (exchange.alternate.is_some() && !is_begun)
                .then_some(RouteRef::Alternate(name, exchange));
            let start = last_binding.filter(|_| is_begun).map_or(Bound::Unbounded, Bound::Excluded);
            let bindings = exchange.bindings.range::<Binding, _>((start, Bound::Unbounded));
            alternate
                .into_iter()
                .chain(bindings.map(move |binding| RouteRef::Binding(name, exchange, binding)))
        };
        let exchanges = self.exchanges_from(last_exchange.cloned().unwrap_or_default());
        queues.map(|(_, queue)| RouteRef::DeadLetters(queue)).chain(exchanges.flat_map(of_exchange))
    }

    /// Looks up a route.
    #[must_use]
    pub fn find_route(&self, route: &RouteId) -> Option<RouteRef<'_>> {
        match route {
            RouteId::DeadLetters(id) => {
                let queue = self.get(*id)?;
                (queue.settings.dead_letter != DeadLetterTarget::Discard)
                    .then_some(RouteRef::DeadLetters(queue))
            }
            RouteId::Alternate(name) => {
                let (name, exchange) = self.exchanges.get_key_value(name)?;
                exchange.alternate.is_some().then_some(RouteRef::Alternate(name, exchange))
            }
            RouteId::Binding(name, binding) => {
                let (name, exchange) = self.exchanges.get_key_value(name)?;
                Some(RouteRef::Binding(name, exchange, exchange.bindings.get(binding)?))
            }
        }
    }

    /// Returns `None` if the route does not exist.
    pub(crate) fn set_user(&mut self, route: &RouteId, user: Option<Delegator>) -> Option<()> {
        self.find_route(route)?;
        match route {
            RouteId::DeadLetters(id) => Arc::make_mut(self.queues.get_mut(id)?).delegator = user,
            RouteId::Alternate(name) => {
                Arc::make_mut(self.exchanges.get_mut(name)?).alternate_user = user
            }
            RouteId::Binding(name, binding) => {
                let users = &mut Arc::make_mut(self.exchanges.get_mut(name)?).binding_users;
                match user {
                    Some(user) => users.insert(Arc::new(binding.clone()), Arc::new(user)),
                    None => users.remove(binding),
                };
            }
        }
        Some(())
    }
}
