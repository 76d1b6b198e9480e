//! Decides whether a route may move records. Publishes, dead letters, listings, previews and the health
//! check all ask here.
//!
//! A route works only while its user exists, may read its source and may write its destination. A route
//! without a user always works.

use std::sync::Arc;

use tidelog_core::auth::{Operation, Resource};
use tidelog_core::config::{AuthorizationMode, CertificatePrincipal, SecurityConfig};
use tidelog_core::features::Internals;
use tidelog_core::security::policy::{Action, Subject, decide, is_admin};
use tidelog_core::{Core, Error};
use tidelog_metadata::{Machine, RouteRef, SecurityTables};
use tidelog_state::queue::Delegator;
use tidelog_types::user::{ANONYMOUS_USER, validate_user_name};

use crate::{DeadLetterTarget, Destination, QualifiedName, exchange_resource, topic_name};

/// The users and ACLs by which routes are judged.
#[derive(derive_more::Debug)]
#[debug("Rights {{ .. }}")]
pub struct Rights<'a> {
    /// The broker's security settings.
    pub config: &'a SecurityConfig,
    /// The users and ACLs.
    pub tables: Arc<SecurityTables>,
}

/// The topics that ACLs name for the two ends of a route.
#[derive(Debug)]
pub struct Ends {
    pub(crate) source: String,
    pub(crate) destination: String,
}

impl<'a> Rights<'a> {
    /// The rights in `machine`, or `None` without access control.
    pub fn of(core: &'a Core, machine: &Machine) -> Option<Self> {
        (core.authorization() != AuthorizationMode::Off)
            .then(|| Self { config: &core.config.security, tables: Arc::clone(machine.security()) })
    }

    /// The rights that suspend routes, or `None` if the ACLs are not enforced. Fails with a retriable error
    /// until a restarted broker has loaded them.
    pub(crate) fn enforced(core: &'a Core) -> Result<Option<Self>, Error> {
        let tables =
            (core.authorization() == AuthorizationMode::Enforce).then(|| core.security_tables());
        Ok(tables.transpose()?.map(|tables| Self { config: &core.config.security, tables }))
    }

    /// What the user of a route lacks, if anything.
    pub fn problem(&self, machine: &Machine, route: RouteRef<'_>) -> Option<String> {
        self.problem_of(route.user()?, &Ends::of(machine, route)?)
    }

    /// What `user` lacks for a route between `ends`, if anything.
    pub fn problem_of(&self, user: &Delegator, ends: &Ends) -> Option<String> {
        if !self.exists(&user.user) {
            return Some(format!("user {:?} does not exist", user.user));
        }
        let needs = [(Operation::Read, &ends.source), (Operation::Write, &ends.destination)];
        let mut needs = needs
            .into_iter()
            .map(|(operation, topic)| Action::new(operation, Resource::Topic(topic)));
        let missing = needs.find(|action| !self.allows(user, *action))?;
        Some(format!("not authorized: User:{} needs {missing}", user.user))
    }

    /// Whether `user` may perform `action` now.
    pub fn allows(&self, user: &Delegator, action: Action<'_>) -> bool {
        let principal = &["User:", &user.user].concat();
        let is_admin = is_admin(self.config, principal, &user.groups);
        let subject = Subject { principal, groups: &user.groups, host: user.host, is_admin };
        decide(self.tables.acls(), subject, action).is_allowed()
    }

    /// The cluster does not store the users of certificates and of OIDC, so it assumes that they exist.
    fn exists(&self, name: &str) -> bool {
        if name == ANONYMOUS_USER {
            return self.config.anonymous_clients;
        }
        self.tables.user(name).is_some()
            || self.config.certificate_principal == CertificatePrincipal::CommonName
            || validate_user_name(name).is_err()
    }
}

impl Ends {
    /// Returns `None` if the route leads nowhere, or its queue was deleted.
    pub fn of(machine: &Machine, route: RouteRef<'_>) -> Option<Self> {
        let topic = |id| Some(machine.topic(id)?.name.to_string());
        match route {
            RouteRef::DeadLetters(queue) => {
                Self::of_dead_letters(&queue.name, topic(queue.topic)?, &queue.settings.dead_letter)
            }
            RouteRef::Alternate(name, exchange) => {
                Some(Self::between_exchanges(name, exchange.alternate.as_ref()?))
            }
            RouteRef::Binding(name, _, binding) => match &binding.destination {
                Destination::Exchange(other) => Some(Self::between_exchanges(name, other)),
                Destination::Queue(id) => Some(Self {
                    source: exchange_resource(name),
                    destination: topic(machine.queues().get(*id)?.topic)?,
                }),
            },
        }
    }

    pub(crate) fn of_dead_letters(
        queue: &QualifiedName,
        topic: String,
        target: &DeadLetterTarget,
    ) -> Option<Self> {
        let destination = match (named_queue(target), target) {
            (Some(name), _) => topic_name(&queue.sibling(name)),
            (None, DeadLetterTarget::Exchange(name, _)) => sibling_resource(queue, name),
            _ => return None,
        };
        Some(Self { source: topic, destination })
    }

    pub(crate) fn between_exchanges(source: &QualifiedName, destination: &str) -> Self {
        Self {
            source: exchange_resource(source),
            destination: sibling_resource(source, destination),
        }
    }
}

/// The one queue that gets all dead letters, if the target names it.
pub fn named_queue(target: &DeadLetterTarget) -> Option<&str> {
    match target {
        DeadLetterTarget::Queue(name) => Some(name),
        DeadLetterTarget::Exchange(exchange, key) if exchange.is_empty() => key.as_deref(),
        _ => None,
    }
}

/// A route in words.
pub fn describe(machine: &Machine, route: RouteRef<'_>) -> String {
    let source = route.source();
    match route {
        RouteRef::DeadLetters(_) => format!("the dead-letter route of queue {source}"),
        RouteRef::Binding(_, _, binding) => {
            let destination = match &binding.destination {
                Destination::Queue(id) => {
                    machine.queues().get(*id).map(|queue| format!("queue {:?}", queue.name.name))
                }
                Destination::Exchange(name) => Some(format!("exchange {name:?}")),
            };
            let key = format!("{:.255}", binding.routing_key);
            format!(
                "the binding from exchange {source} to {} with key {key:?}",
                destination.unwrap_or_default()
            )
        }
        _ => format!("the route from exchange {source} to its alternate"),
    }
}

/// The default exchange, which can reach any queue, has RabbitMQ's name in ACLs.
fn sibling_resource(source: &QualifiedName, exchange: &str) -> String {
    exchange_resource(&source.sibling(if exchange.is_empty() { "amq.default" } else { exchange }))
}
