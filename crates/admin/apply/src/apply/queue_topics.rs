//! If the files declare a topic and a queue of the same name, sets `queue.protection` and `key.hash`
//! on the topic, as `queue create` would.

use std::collections::BTreeMap;

use tidelog_client::Client;
use tidelog_terminal::names::label;
use tidelog_terminal::{Globals, warn};
use tidelog_types::batch::BATCH_BYTES_MAX;
use tidelog_types::partitioner::KEY_HASH_CONFIG;
use tidelog_types::queue::PROTECTION_CONFIG;

use super::difference::Pair;
use super::queues::{Destinations, Role, queue_key};
use super::reset::Inherited;

/// Adds the configs that the file omits. An existing topic gains none, but keeps those that it has.
pub(super) fn complete(
    Pair { declared, existing }: &mut Pair,
    role: Role,
    inherited: &BTreeMap<String, Inherited>,
) {
    let value = |key: &str| {
        declared.configs.get(key).or(inherited.get(key).map(|inherited| &inherited.value))
    };
    let is_compacted = value("cleanup.policy").is_some_and(|policy| policy.contains("compact"));
    let is_versioned = value("key.versions").is_some_and(|value| value == "true");
    let mut configs = vec![(PROTECTION_CONFIG, (!is_compacted).then(|| "true".to_owned()))];
    match role {
        Role::Work { is_ordered, partitions } => {
            declared.partitions = declared.partitions.or(partitions.filter(|_| existing.is_none()));
            let needs_hash = is_ordered && declared.partitions > Some(1) && !is_versioned;
            configs.push((KEY_HASH_CONFIG, needs_hash.then(|| "murmur2".to_owned())));
        }
        Role::DeadLetters => configs.push(("max.message.bytes", Some(BATCH_BYTES_MAX.to_string()))),
    }
    for (key, for_new) in configs {
        if let Some(value) =
            existing.as_ref().map_or(for_new, |existing| existing.configs.get(key).cloned())
        {
            declared.configs.entry(key.to_owned()).or_insert(value);
        }
    }
}

/// Warns about each new queue whose records retention can delete, as `queue create` does.
pub(super) async fn warn_if_unprotected(globals: &Globals, client: &Client, new: &Destinations) {
    if new.is_empty() {
        return;
    }
    let queues = client.list_queues().await.unwrap_or_else(|error| {
        warn(globals.color(), &format!("cannot check that the new queues are protected: {error}"));
        Vec::new()
    });
    for queue in
        queues.iter().filter(|queue| new.contains(&queue_key(&queue.namespace, &queue.name)))
    {
        if let Some(reason) = &queue.unprotected_reason {
            let name = label(&queue.name, &queue.namespace);
            warn(
                globals.color(),
                &format!("queue {name} is not protected from retention: {reason}"),
            );
        }
    }
}
