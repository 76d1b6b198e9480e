//! The limits on the names and sizes in a change, whichever call it comes from.
//!
//! The proposer checks them, because existing logs and snapshots can exceed them. A removal is exempt, so
//! that an operator can clean those up.

use tidelog_state::queue::{
    Delegator, NAME_BYTES_MAX, QualifiedName, SHARE_NAMESPACE_PREFIX, check_name,
};

use super::{Binding, Destination, QueueChange, QueueTables};
use crate::ConfigKey;

/// The most bytes of a binding's headers.
const HEADER_BYTES_MAX: usize = 4 << 10;

/// The most bytes of the keys and headers of one exchange's bindings. A listing has them in one response.
pub const EXCHANGE_BYTES_MAX: usize = 8 << 20;

/// What a header adds to that response besides its name and value.
const HEADER_OVERHEAD_BYTES: usize = 8;

/// The most [awaited queues](tidelog_state::queue::Queue::awaited_queues) of a queue.
pub const AWAITED_QUEUES_MAX: usize = 100;

/// The most bytes of a user's name and groups.
const USER_BYTES_MAX: usize = 64 << 10;

impl QueueTables {
    /// Checks the limits of a change before it is proposed.
    ///
    /// # Errors
    /// A message that names the first invalid value.
    pub fn check(&self, change: &QueueChange) -> Result<(), String> {
        match change {
            QueueChange::Create(queue, _) => {
                check_name("queue", &queue.name.name)?;
                if queue.name.namespace.strip_prefix(SHARE_NAMESPACE_PREFIX)
                    != Some(queue.group.as_str())
                {
                    queue.name.check_namespace()?;
                }
                at_most(
                    queue.awaited_queues.len(),
                    AWAITED_QUEUES_MAX,
                    "the number of dead-letter queues",
                )?;
                queue
                    .awaited_queues
                    .iter()
                    .try_for_each(|name| check_name("dead-letter queue", name))?;
                let is_limit =
                    |name: &String| QUEUE_TOPIC_RETENTION.iter().any(|(key, _)| key.name() == name);
                if !queue.source_defaults.keys().all(is_limit) {
                    return Err(
                        "source_defaults may have only retention.ms and retention.bytes".to_owned()
                    );
                }
                check_user(queue.delegator.as_ref())?;
                queue.settings.check()
            }
            QueueChange::Configure(_, settings) => settings.check(),
            QueueChange::Amend(_, amendment) => {
                amendment.after.check().and(check_user(amendment.delegator.as_ref()))
            }
            QueueChange::Redirect(_, settings, user) => {
                settings.check().and(check_user(user.as_ref()))
            }
            QueueChange::CreateExchange(name, exchange) => {
                name.check("exchange")?;
                name.check_namespace()?;
                if name.name.starts_with("amq.") && self.exchange(name).is_none() {
                    return Err(format!("exchange name {name} has the reserved prefix 'amq.'"));
                }
                at_most(
                    exchange.alternate.as_ref().map_or(0, String::len),
                    NAME_BYTES_MAX,
                    "the length of the alternate exchange",
                )?;
                check_user(exchange.alternate_user.as_ref())
            }
            QueueChange::Bind(name, binding) => self.check_binding(name, binding),
            QueueChange::BindAs(name, binding, user) => {
                self.check_binding(name, binding).and(check_user(Some(user)))
            }
            QueueChange::SetUser(_, user) => check_user(user.as_ref()),
            QueueChange::Delete(_)
            | QueueChange::DeleteExchange(_)
            | QueueChange::Unbind(..)
            | QueueChange::ShareTopics(_)
            | QueueChange::AmendShareGroup(..)
            | QueueChange::ConfigureShareGroup(..) => Ok(()),
        }
    }

    fn check_binding(&self, source: &QualifiedName, binding: &Binding) -> Result<(), String> {
        source.check("exchange")?;
        source.check_namespace()?;
        if let Destination::Exchange(name) = &binding.destination {
            check_name("destination", name)?;
        }
        at_most(binding.routing_key.len(), NAME_BYTES_MAX, "the length of the routing key")?;
        if header_bytes(binding) > HEADER_BYTES_MAX {
            return Err(format!(
                "the arguments of a binding may have at most {HEADER_BYTES_MAX} bytes"
            ));
        }
        let Some(exchange) =
            self.exchanges.get(source).filter(|exchange| !exchange.bindings.contains(binding))
        else {
            return Ok(());
        };
        let bytes = |binding: &Binding| {
            binding.routing_key.len()
                + header_bytes(binding)
                + binding.headers.len() * HEADER_OVERHEAD_BYTES
        };
        let total = exchange.bindings.iter().chain([binding]).map(bytes).sum();
        at_most(total, EXCHANGE_BYTES_MAX, "the size of the exchange's bindings")
    }
}

fn check_user(user: Option<&Delegator>) -> Result<(), String> {
    let names = user.into_iter().flat_map(|user| user.groups.iter().chain([&user.user]));
    at_most(
        names.map(|name| name.len() + 1).sum(),
        USER_BYTES_MAX,
        "the size of the user's name and groups",
    )
}

fn header_bytes(binding: &Binding) -> usize {
    binding
        .headers
        .iter()
        .map(|(name, value)| name.len() + value.as_ref().map_or(0, Vec::len))
        .sum()
}

fn at_most(value: usize, max: usize, what: &str) -> Result<(), String> {
    if value <= max { Ok(()) } else { Err(format!("{what} is {value}, but may be at most {max}")) }
}

/// The limits on the finished records of a private topic.
pub const QUEUE_TOPIC_RETENTION: [(ConfigKey, i64); 2] =
    [(ConfigKey::RetentionBytes, 1 << 30), (ConfigKey::RetentionMs, 86_400_000)];
