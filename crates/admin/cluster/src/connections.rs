//! `tidelog connection`: lists and closes the connections of clients.

use std::process::ExitCode;

use clap::{Args, Subcommand};
use serde::Serialize;
use serde_json::json;
use tidelog_client::admin::{ClientConnection, ConnectionList};
use tidelog_terminal::connection::connect;
use tidelog_terminal::{Column, Failure, Globals, Page, confirm, or_dash, plural, warn};
use tidelog_types::Timestamp;

/// List clients' connections and consumers, and close a connection.
#[derive(Debug, Subcommand)]
pub enum ConnectionCommand {
    /// List the connections of all brokers, in every protocol
    #[command(visible_alias = "ls")]
    List(Search),
    /// List the members of groups and the workers of queues, with their connections
    Consumers(Search),
    /// Close a connection; its client may connect again
    Close {
        /// Id of the connection
        id: String,
    },
}

/// Selects connections.
#[derive(Args, Debug)]
pub struct Search {
    /// Only connections with this text in their listener, address, principal, client, group or queue
    #[arg(default_value = "", hide_default_value = true)]
    text: String,
}

#[derive(Debug, Serialize)]
struct View<'a> {
    id: &'a str,
    broker: u32,
    listener: &'a str,
    address: &'a str,
    principal: &'a str,
    client_id: &'a str,
    tls: bool,
    opened_ms: i64,
    received_bytes: u64,
    sent_bytes: u64,
    received_bytes_per_second: u64,
    sent_bytes_per_second: u64,
    held_bytes: u64,
    open_calls: u32,
}

#[derive(Debug, Serialize)]
struct Consumer<'a> {
    kind: &'a str,
    name: &'a str,
    namespace: &'a str,
    member_id: &'a str,
    connection: View<'a>,
}

const COLUMNS: &[Column] = &[
    Column::text("CONNECTION"),
    Column::text("LISTENER"),
    Column::text("ADDRESS"),
    Column::text("PRINCIPAL"),
    Column::text("CLIENT"),
    Column::number("BYTES-IN"),
    Column::number("BYTES-OUT"),
    Column::text("TLS").only_wide(),
    Column::text("OPENED").only_wide(),
    // New columns go last, because scripts select fields by position.
    Column::number("IN/S"),
    Column::number("OUT/S"),
    Column::number("HELD"),
    Column::number("CALLS"),
];
const CONSUMER_COLUMNS: &[Column] = &[
    Column::text("CONNECTION"),
    Column::text("LISTENER"),
    Column::text("ADDRESS"),
    Column::text("PRINCIPAL"),
    Column::text("CLIENT"),
    Column::text("KIND"),
    Column::text("NAME"),
    Column::text("NAMESPACE").only_wide(),
    Column::text("MEMBER").only_wide(),
];

/// Runs a `connection` subcommand.
pub async fn run(globals: &Globals, command: ConnectionCommand) -> Result<ExitCode, Failure> {
    let admin = connect(globals).await?.admin();
    match command {
        ConnectionCommand::List(search) => print_connections(
            globals,
            &warn_if_partial(globals, admin.list_connections(&search.text).await?),
        )?,
        ConnectionCommand::Consumers(search) => print_consumers(
            globals,
            &warn_if_partial(globals, admin.list_consumers(&search.text).await?),
        )?,
        ConnectionCommand::Close { id } => {
            let found = warn_if_partial(globals, admin.list_connections(&id).await?)
                .into_iter()
                .find(|connection| connection.id == id);
            let missing = || {
                Failure::new(format!("connection {id} is not open"))
                    .next_step("see: tidelog connection list")
            };
            let ClientConnection { listener, address, client_id, .. } =
                found.ok_or_else(missing)?;
            confirm(
                globals,
                &format!("this closes the {listener} connection of {client_id:?} from {address}"),
            )?;
            admin.close_connection(&id).await?;
            globals.output().item("connection.close", &json!({"id": id}), |_| {
                Page::new().sentence(format!("closed connection {id}"))
            })?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

fn warn_if_partial(globals: &Globals, list: ConnectionList) -> Vec<ClientConnection> {
    for broker in list.missing_brokers {
        warn(globals.color(), &format!("broker {broker} did not list its connections"));
    }
    if list.omitted > 0 {
        warn(
            globals.color(),
            &format!("{} not listed: narrow the search", plural(list.omitted, "more connection")),
        );
    }
    list.connections
}

fn print_connections(globals: &Globals, connections: &[ClientConnection]) -> std::io::Result<()> {
    let views = Vec::from_iter(connections.iter().map(View::of));
    globals.output().table("connection.list", &views, COLUMNS, |view| {
        view.cells([
            &view.received_bytes.to_string(),
            &view.sent_bytes.to_string(),
            if view.tls { "yes" } else { "no" },
            &globals.zone().show(Timestamp(view.opened_ms)),
            &view.received_bytes_per_second.to_string(),
            &view.sent_bytes_per_second.to_string(),
            &view.held_bytes.to_string(),
            &view.open_calls.to_string(),
        ])
    })
}

fn print_consumers(globals: &Globals, connections: &[ClientConnection]) -> std::io::Result<()> {
    let mut all = Vec::new();
    for connection in connections {
        all.extend(connection.consumers.iter().map(|consumer| Consumer {
            kind: &consumer.kind,
            name: &consumer.name,
            namespace: &consumer.namespace,
            member_id: &consumer.member_id,
            connection: View::of(connection),
        }));
    }
    all.sort_by_key(|consumer| (consumer.kind, consumer.namespace, consumer.name));
    globals.output().table("connection.consumers", &all, CONSUMER_COLUMNS, |consumer| {
        consumer.connection.cells([
            consumer.kind,
            consumer.name,
            consumer.namespace,
            consumer.member_id,
        ])
    })
}

impl<'a> View<'a> {
    fn of(connection: &'a ClientConnection) -> Self {
        Self {
            id: &connection.id,
            broker: connection.broker.0,
            listener: &connection.listener,
            address: &connection.address,
            principal: &connection.principal,
            client_id: &connection.client_id,
            tls: connection.tls,
            opened_ms: connection.opened.0,
            received_bytes: connection.received_bytes,
            sent_bytes: connection.sent_bytes,
            received_bytes_per_second: connection.received_bytes_per_second,
            sent_bytes_per_second: connection.sent_bytes_per_second,
            held_bytes: connection.held_bytes,
            open_calls: connection.open_calls,
        }
    }

    fn cells<const N: usize>(&self, more: [&str; N]) -> Vec<String> {
        let cells = [self.id, self.listener, self.address, self.principal, self.client_id]
            .into_iter()
            .chain(more);
        cells.map(|cell| or_dash(Some(cell).filter(|cell| !cell.is_empty()))).collect()
    }
}
