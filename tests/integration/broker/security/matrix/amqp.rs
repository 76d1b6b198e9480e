//! The rows for the AMQP methods that name a queue or an exchange.

use futures_util::future::FutureExt;
use tidelog_amqp_wire::{Method, Table};
use tidelog_types::acl::AclOperation::{self, Create, Delete, Describe, Read, Write};
use tidelog_types::acl::ResourceType;

use super::{ABSENT, Kind, QUEUE, Row, WORKER, on_queue};
use crate::queues::amqp_client::Client;
use crate::security::guarded::{ADMIN, Guarded, Right};

const EXCHANGE: &str = "events";

/// A queue for `basic.consume`, so that it takes no records from the other rows.
const IDLE_QUEUE: &str = "idle";

/// Creates the resources that the rows use.
pub(super) async fn prepare(cluster: &Guarded) {
    let mut client = Client::open(cluster, 1, ADMIN).await.unwrap();
    for method in [
        declare_exchange(EXCHANGE, false),
        declare_exchange("copies", false),
        declare_queue(IDLE_QUEUE, false),
    ] {
        assert!(client.call(&method).await.name().ends_with("Ok"));
    }
}

const fn topic(operation: AclOperation, name: &'static str) -> Right {
    (operation, ResourceType::Topic, name)
}

pub(super) fn declare_exchange(name: &str, passive: bool) -> Method {
    let (exchange, kind, arguments) = (name.into(), "fanout".into(), Table::default());
    Method::ExchangeDeclare {
        reserved: 0,
        exchange,
        kind,
        passive,
        durable: true,
        auto_delete: false,
        internal: false,
        no_wait: false,
        arguments,
    }
}

pub(super) fn declare_queue(name: &str, passive: bool) -> Method {
    let (queue, arguments) = (name.into(), Table::default());
    Method::QueueDeclare {
        reserved: 0,
        queue,
        passive,
        durable: true,
        exclusive: false,
        auto_delete: false,
        no_wait: false,
        arguments,
    }
}

fn publish(exchange: &str) -> Method {
    let (exchange, routing_key) = (exchange.into(), QUEUE.into());
    Method::BasicPublish { reserved: 0, exchange, routing_key, mandatory: false, immediate: false }
}

fn row(name: &'static str, method: Method, rights: &[Right], response: &'static str) -> Row {
    Row {
        name,
        rights: rights.into(),
        kind: Kind::Forwarded(response),
        call: Box::new(move |cluster, id, token| {
            let method = method.clone();
            async move {
                match Client::open(cluster, id, token).await {
                    Ok(mut client) => format!("{:?}", client.call(&method).await),
                    Err(Method::ConnectionClose { code: 403, .. }) => "UNAUTHENTICATED".to_owned(),
                    Err(other) => format!("{other:?}"),
                }
            }
            .boxed_local()
        }),
    }
}

/// Builds a method, with defaults for the fields after the semicolon.
macro_rules! method {
    ($name:ident { $($field:ident: $value:expr),*; $($default:ident),* }) => {
        Method::$name { reserved: 0, $($field: $value.into(),)* $($default: Default::default()),* }
    };
}

#[rustfmt::skip]
pub(super) fn rows() -> Vec<Row> {
    let on_exchange = |operation| topic(operation, "exchange.events");
    let (to_queue, to_exchange) =
        ([on_exchange(Read), on_queue(Write)], [on_exchange(Read), topic(Write, "exchange.copies")]);
    vec![
        row("basic.publish to the default exchange", publish(""), &[on_queue(Write)], "BasicAck"),
        row("basic.publish to another exchange", publish(EXCHANGE), &[on_exchange(Write)], "BasicAck"),
        row("basic.get", method!(BasicGet { queue: QUEUE; no_ack }), &WORKER, "BasicGet"),
        row("basic.consume", method!(BasicConsume { queue: IDLE_QUEUE; consumer_tag, no_local, no_ack, exclusive, no_wait, arguments }),
            &[topic(Read, IDLE_QUEUE), (Read, ResourceType::Group, "queue.idle")], "BasicConsumeOk"),
        row("queue.declare of an existing queue", declare_queue(IDLE_QUEUE, false), &[topic(Describe, IDLE_QUEUE)], "DeclareOk"),
        row("queue.declare, passive", declare_queue(QUEUE, true), &[on_queue(Describe)], "DeclareOk"),
        row("queue.purge", method!(QueuePurge { queue: QUEUE; no_wait }), &WORKER, "PurgeOk"),
        row("queue.delete", method!(QueueDelete { queue: ABSENT; if_unused, if_empty, no_wait }), &[topic(Delete, ABSENT)], "DeleteOk"),
        row("queue.bind", method!(QueueBind { queue: QUEUE, exchange: EXCHANGE; routing_key, no_wait, arguments }), &to_queue, "BindOk"),
        row("queue.unbind", method!(QueueUnbind { queue: QUEUE, exchange: EXCHANGE, routing_key: "other"; arguments }), &to_queue, "UnbindOk"),
        row("exchange.declare, passive", declare_exchange(EXCHANGE, true), &[on_exchange(Describe)], "DeclareOk"),
        row("exchange.delete", method!(ExchangeDelete { exchange: ABSENT; if_unused, no_wait }), &[topic(Delete, "exchange.absent")], "DeleteOk"),
        row("exchange.bind", method!(ExchangeBind { source: EXCHANGE, destination: "copies"; routing_key, no_wait, arguments }), &to_exchange, "BindOk"),
        row("exchange.unbind", method!(ExchangeUnbind { source: EXCHANGE, destination: "copies", routing_key: "other"; no_wait, arguments }), &to_exchange, "UnbindOk"),
        creation("queue.declare of a new queue", |name| declare_queue(name, false), &[topic(Create, "new-*"), topic(Describe, "new-*")]),
        creation("exchange.declare of a new exchange", |name| declare_exchange(name, false), &[topic(Create, "exchange.new-*")]),
    ]
}

/// A row whose calls each use a new name.
fn creation(name: &'static str, method: fn(&str) -> Method, rights: &[Right]) -> Row {
    Row {
        call: Box::new(move |cluster, id, token| {
            (row(name, method(&super::new_name()), &[], "").call)(cluster, id, token)
        }),
        ..row(name, method(""), rights, "DeclareOk")
    }
}
