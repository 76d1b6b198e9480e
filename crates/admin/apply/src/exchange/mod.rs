//! `tidelog exchange`: manages AMQP exchanges and their bindings.

pub(crate) mod spec;

use std::process::ExitCode;

use clap::{Args, Subcommand};
use serde_json::json;
use tidelog_client::Client;
use tidelog_client::queue::{Binding, Exchange, ExchangeDescription, ExchangeSettings};
use tidelog_terminal::connection::connect;
use tidelog_terminal::names::label;
use tidelog_terminal::{Column, Failure, Globals, Page, confirm, or_dash, plural};

use self::spec::{BindingSpec, ExchangeSpec, HeaderValue, KINDS, properties};

/// Manage AMQP exchanges and their bindings.
#[derive(Debug, Subcommand)]
pub enum ExchangeCommand {
    /// Create an exchange
    Create(CreateArgs),
    /// List the exchanges; a built-in one appears only while it has bindings
    #[command(visible_alias = "ls")]
    List,
    /// Show an exchange's settings and bindings
    Describe(Target),
    /// Route matching messages to a queue or another exchange
    Bind(BindArgs),
    /// Remove a binding
    Unbind(BindArgs),
    /// Delete an exchange, with the bindings from and to it
    #[command(visible_alias = "rm")]
    Delete(Target),
}

/// Names an exchange.
#[derive(Args, Debug)]
pub struct Target {
    /// Name of the exchange
    exchange: String,
    /// vhost:NAME for an AMQP virtual host other than /
    #[arg(long, value_name = "NAME", default_value = "", hide_default_value = true)]
    namespace: String,
}

/// Arguments of `exchange create`.
#[derive(Args, Debug)]
pub struct CreateArgs {
    #[command(flatten)]
    target: Target,
    /// How bindings are matched
    #[arg(long = "type", value_name = "TYPE", default_value = "direct", value_parser = KINDS)]
    kind: String,
    /// Exchange that gets the messages that match no binding
    #[arg(long, value_name = "EXCHANGE")]
    alternate: Option<String>,
    /// Accept messages only from other exchanges
    #[arg(long)]
    internal: bool,
    /// Delete the exchange when its last binding is removed
    #[arg(long)]
    auto_delete: bool,
    /// Match clients that declare it with durable=false; it survives restarts either way
    #[arg(long)]
    transient: bool,
}

/// Arguments of `exchange bind` and `unbind`.
#[derive(Args, Debug)]
pub struct BindArgs {
    #[command(flatten)]
    target: Target,
    /// Queue that gets the messages
    #[arg(long, required_unless_present = "to_exchange")]
    queue: Option<String>,
    /// Exchange that gets the messages
    #[arg(long, value_name = "EXCHANGE", conflicts_with = "queue")]
    to_exchange: Option<String>,
    /// Routing key, or a pattern such as order.* for a topic exchange
    #[arg(short, long)]
    key: Option<String>,
    /// Header that a headers exchange requires; NAME alone matches any value; repeatable
    #[arg(short = 'H', long = "header", value_name = "NAME=VALUE")]
    headers: Vec<String>,
    /// Require only one of the headers
    #[arg(long)]
    match_any: bool,
}

const COLUMNS: &[Column] = &[
    Column::text("EXCHANGE"),
    Column::text("NAMESPACE"),
    Column::text("TYPE"),
    Column::number("BINDINGS"),
    Column::text("ALTERNATE"),
];
const BINDING_COLUMNS: &[Column] = &[Column::text("BINDING")];

/// Runs an `exchange` subcommand.
pub async fn run(globals: &Globals, command: ExchangeCommand) -> Result<ExitCode, Failure> {
    let client = connect(globals).await?;
    match command {
        ExchangeCommand::Create(args) => {
            args.target.open(&client).create(args.settings()).await?;
            args.target.report(globals, "exchange.create", "is ready")
        }
        ExchangeCommand::List => list(globals, client.list_exchanges().await?),
        ExchangeCommand::Describe(target) => describe(globals, target.find(&client).await?),
        ExchangeCommand::Bind(args) => {
            let binding = args.binding()?;
            args.target.open(&client).bind(binding.clone()).await?;
            args.target.report(globals, "exchange.bind", &format!("routes to {binding}"))
        }
        ExchangeCommand::Unbind(args) => {
            let binding = args.binding()?;
            if !args.target.find(&client).await?.bindings.contains(&binding) {
                return Err(Failure::new(format!("the exchange has no binding to {binding}"))
                    .next_step("`tidelog exchange describe` lists its bindings"));
            }
            args.target.open(&client).unbind(binding.clone()).await?;
            args.target.report(
                globals,
                "exchange.unbind",
                &format!("no longer routes to {binding}"),
            )
        }
        ExchangeCommand::Delete(target) => {
            let bindings = plural(target.find(&client).await?.bindings.len() as u64, "binding");
            confirm(globals, &format!("this deletes {} with {bindings}", target.label()))?;
            target.open(&client).delete().await?;
            target.report(globals, "exchange.delete", "was deleted")
        }
    }?;
    Ok(ExitCode::SUCCESS)
}

fn list(globals: &Globals, exchanges: Vec<ExchangeDescription>) -> std::io::Result<()> {
    let specs = Vec::from_iter(exchanges.into_iter().map(ExchangeSpec::from));
    globals.output().table("exchange.list", &specs, COLUMNS, |spec| {
        vec![
            spec.name.clone(),
            or_dash(Some(&spec.namespace).filter(|name| !name.is_empty())),
            spec.kind.clone(),
            spec.bindings.len().to_string(),
            or_dash(spec.alternate.as_ref()),
        ]
    })
}

fn describe(globals: &Globals, exchange: ExchangeDescription) -> std::io::Result<()> {
    let page = Page::new()
        .properties(properties(&exchange.settings).map(|(name, value)| (name, or_dash(value))))
        .table(BINDING_COLUMNS, exchange.bindings.iter().map(|binding| vec![binding.to_string()]));
    globals.output().item("exchange.describe", &ExchangeSpec::from(exchange), |_| page)
}

impl Target {
    fn open(&self, client: &Client) -> Exchange {
        client.exchange(&self.exchange).in_namespace(&self.namespace)
    }

    fn label(&self) -> String {
        format!("exchange {}", label(&self.exchange, &self.namespace))
    }

    async fn find(&self, client: &Client) -> Result<ExchangeDescription, Failure> {
        let found = client.list_exchanges().await?.into_iter().find(|exchange| {
            exchange.name == self.exchange && exchange.namespace == self.namespace
        });
        let problem =
            if self.exchange.starts_with("amq.") { "has no bindings" } else { "does not exist" };
        found.ok_or_else(|| {
            Failure::new(format!("{} {problem}", self.label()))
                .next_step("see: tidelog exchange list")
        })
    }

    fn report(&self, globals: &Globals, kind: &'static str, result: &str) -> std::io::Result<()> {
        let item = json!({"name": self.exchange, "namespace": self.namespace});
        globals
            .output()
            .item(kind, &item, |_| Page::new().sentence(format!("{} {result}", self.label())))
    }
}

impl CreateArgs {
    fn settings(&self) -> ExchangeSettings {
        let mut settings = ExchangeSettings::new(&self.kind);
        settings.durable = !self.transient;
        settings.auto_delete = self.auto_delete;
        settings.internal = self.internal;
        settings.alternate.clone_from(&self.alternate);
        settings
    }
}

impl BindArgs {
    fn binding(&self) -> Result<Binding, Failure> {
        let mut spec = BindingSpec {
            queue: self.queue.clone(),
            exchange: self.to_exchange.clone(),
            key: self.key.clone().unwrap_or_default(),
            match_any: self.match_any,
            ..BindingSpec::default()
        };
        for header in &self.headers {
            match header.split_once('=') {
                Some((name, value)) => {
                    _ = spec.headers.insert(name.to_owned(), HeaderValue::Text(value.to_owned()))
                }
                None => spec.headers_present.push(header.clone()),
            }
        }
        spec.binding().map_err(Failure::usage)
    }
}
