//! The queues that routes can lead to, with any routing key.

use std::collections::BTreeSet;
use std::sync::Arc;

use tidelog_metadata::{Machine, QueueTables};
use tidelog_types::{CollectTree, TopicId};

use crate::rights::named_queue;
use crate::{DeadLetterTarget, Destination, QualifiedName, Queue};

/// The topics that a queue's dead letters can reach, except those of exclusive queues.
pub fn dead_letter_topics(machine: &Machine, from: &Queue) -> BTreeSet<TopicId> {
    let target = &from.settings.dead_letter;
    let queues = match (named_queue(target), target) {
        (Some(name), _) => Vec::from_iter(machine.queues().named(&from.name.sibling(name))),
        (None, DeadLetterTarget::Exchange(name, _)) => {
            queues_behind(machine.queues(), &from.name.sibling(name))
        }
        _ => Vec::new(),
    };
    queues.into_iter().filter(|queue| queue.owner.is_none()).map(|queue| queue.topic).collect_tree()
}

/// The queues that the exchange `first` leads to.
pub fn queues_behind<'a>(tables: &'a QueueTables, first: &QualifiedName) -> Vec<&'a Arc<Queue>> {
    let mut queues = Vec::new();
    let mut exchanges = vec![first.name.to_string()];
    let mut seen = BTreeSet::new();
    while let Some(name) = exchanges.pop() {
        let name = first.sibling(&name);
        if !seen.insert(name.clone()) {
            continue;
        }
        if name.name.is_empty() {
            queues.extend(
                tables.from_name(&name).take_while(|queue| queue.name.namespace == name.namespace),
            );
        }
        let Some(exchange) = tables.exchange(&name) else { continue };
        exchanges.extend(exchange.alternate.clone());
        for binding in &exchange.bindings {
            match &binding.destination {
                Destination::Queue(id) => queues.extend(tables.get(*id)),
                Destination::Exchange(next) => exchanges.push(next.clone()),
            }
        }
    }
    queues
}
