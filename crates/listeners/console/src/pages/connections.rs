//! The connections of clients, and closing one.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use tidelog_listener::auth::{Operation, Resource};
use tidelog_listener::{Error, Session};
use tidelog_proto::v1::{self, ClientConnection, ListConnectionsRequest};
use tidelog_types::ErrorCode;

use crate::call::{Call, Outcome, Reply};
use crate::command::Command;
use crate::form::Form;

const LIST: &str = "/operations/connections";

pub(crate) async fn list(call: &Call) -> Outcome {
    let list = search(&call.session, call.params.text("q").trim()).await?;
    // The brokers have searched already.
    let mut params = call.params.clone();
    params.0.remove("q");
    let (rows, pager) = params.list(list.connections.iter().map(row).collect(), "id")?;
    Ok(Reply::Page(
        "connections.html",
        json!({"rows": rows, "pager": pager, "omitted": list.omitted, "missing": list.missing_broker_ids}),
    ))
}

pub(crate) async fn close_preview(call: &Call) -> Outcome {
    let id = call.params.text("id");
    let found = search(&call.session, id)
        .await?
        .connections
        .into_iter()
        .find(|connection| connection.id == id);
    let ClientConnection { listener, address, client_id, .. } =
        found.ok_or_else(|| Error::new(ErrorCode::ResourceNotFound, "the connection has ended"))?;
    let text = format!(
        "This closes the {listener} connection of \"{client_id}\" from {address}. Its unacked records are \
         delivered again, and the client may reconnect."
    );
    Form::new("Close the connection?", "Close connection", LIST)
        .warning(text)
        .confirm(&Command::new("connection close", id))
}

pub(crate) async fn close(call: &Call) -> Outcome {
    let id = call.params.text("id");
    call.session.close_connection(v1::CloseConnectionRequest { id: id.to_owned() }).await?;
    Reply::done(
        LIST.to_owned(),
        format!("Closed connection {id}."),
        &Command::new("connection close", id),
    )
}

/// A row for each consumer of a group or a queue, or `None` if the caller may not list connections.
pub(super) async fn consumers(
    session: &Session,
    kind: &str,
    name: &str,
    namespace: &str,
) -> Option<Vec<Value>> {
    let mut rows = Vec::new();
    for connection in search_consumers(session, name).await?.connections {
        for consumer in &connection.consumers {
            if [kind, name, namespace] == [&consumer.kind, &consumer.name, &consumer.namespace] {
                let mut row = row(&connection);
                row["member"] = json!(consumer.member_id);
                rows.push(row);
            }
        }
    }
    Some(rows)
}

/// The number of workers by their queue's namespace and name, or `None` if not all are known.
pub(super) async fn worker_counts(session: &Session) -> Option<BTreeMap<(String, String), u32>> {
    let list = search_consumers(session, "").await.filter(|list| list.omitted == 0)?;
    let consumers = list.connections.into_iter().flat_map(|connection| connection.consumers);
    let mut counts = BTreeMap::new();
    for worker in consumers.filter(|consumer| consumer.kind == "queue") {
        *counts.entry((worker.namespace, worker.name)).or_default() += 1;
    }
    Some(counts)
}

async fn search_consumers(session: &Session, text: &str) -> Option<v1::ListConnectionsResponse> {
    // A page that refreshes itself must not fill the audit log with denials.
    session.is_allowed(Operation::Describe, Resource::Cluster).then_some(())?;
    let request = ListConnectionsRequest { search: text.to_owned(), consumers_only: true };
    session.list_connections(request).await.ok()
}

async fn search(session: &Session, text: &str) -> Result<v1::ListConnectionsResponse, Error> {
    session
        .list_connections(ListConnectionsRequest { search: text.to_owned(), consumers_only: false })
        .await
}

fn row(connection: &ClientConnection) -> Value {
    let consumers = connection
        .consumers
        .iter()
        .map(|consumer| [&consumer.kind, &consumer.name, &consumer.namespace]);
    json!({
        "id": connection.id, "broker": connection.broker_id, "listener": connection.listener,
        "address": connection.address, "tls": connection.tls, "opened": connection.opened_time_ms,
        "principal": connection.principal, "client": connection.client_id,
        "received": connection.received_bytes, "sent": connection.sent_bytes,
        "received_rate": connection.received_bytes_per_second,
        "sent_rate": connection.sent_bytes_per_second,
        "held": connection.held_bytes, "calls": connection.open_calls,
        "consumers": Vec::from_iter(consumers),
    })
}
