//! The format of the changes to queues, and of their tables in a snapshot.

use std::sync::Arc;

use tidelog_state::codec::{ByKey, TAGGED};

use super::legacy::CreateWithAdditions;
use super::{
    Amendment, Binding, Destination, Exchange, ExchangeKind, HeaderMatch, NewQueueTopic,
    QueueChange, QueueTables, RouteId,
};

stored! {
    enum QueueChange {
        1 => Create(queue, topic),
        2 => Configure(id, settings),
        3 => Delete(id),
        4 => CreateExchange(name, exchange),
        5 => DeleteExchange(name),
        6 => Bind(name, binding),
        7 => Unbind(name, binding),
        8 => ConfigureShareGroup(group, configs),
        10 => Redirect(id, settings, delegator),
        13 => BindAs(name, binding, user),
        14 => SetUser(route, user),
        15 => Amend(id, amendment),
        16 => AmendShareGroup(group, changes),
        17 => ShareTopics(topics),
    } was CreateWithAdditions;
    struct Amendment { before, after, delegator };
    struct NewQueueTopic { name, partitions, replication_factor, configs, rotation, unreachable };
    enum RouteId { 0 => DeadLetters(queue), 1 => Alternate(exchange), 2 => Binding(exchange, binding) };

    struct QueueTables {
        queues as ByKey, exchanges, share_groups, used_topics since TAGGED,
        vouching_since since TAGGED,
    } derived { names, topics } check |tables| {
        for (_, queue) in std::mem::take(&mut tables.queues) {
            tables.insert(Arc::unwrap_or_clone(queue));
        }
        tables.names.len() == tables.queues.len()
    };
    struct Exchange {
        kind, durable, auto_delete, internal, alternate, bindings, alternate_user since TAGGED,
        binding_users since TAGGED,
    } check |exchange| exchange.binding_users.keys().all(|binding| exchange.bindings.contains(binding));
    enum ExchangeKind { 0 => Direct, 1 => Fanout, 2 => Topic, 3 => Headers };
    struct Binding { routing_key, destination, header_match, headers };
    enum Destination { 0 => Queue(id), 1 => Exchange(name) };
    enum HeaderMatch { 0 => All, 1 => Any };
}
