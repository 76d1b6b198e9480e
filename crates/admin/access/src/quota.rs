//! `tidelog quota`: limits what each user may use on each broker.

use std::process::ExitCode;

use clap::{ArgGroup, Args, Subcommand, value_parser};
use indicatif::HumanBytes;
use serde::Serialize;
use tidelog_client::security::{Quota, QuotaChange};
use tidelog_terminal::connection::{connect, warn_unconfirmed};
use tidelog_terminal::principal::user_name;
use tidelog_terminal::{Column, Failure, Globals, Page};
use tidelog_text::parse_size;
use tidelog_types::user::QuotaKey;

/// Limit each user's throughput and connections.
#[derive(Debug, Subcommand)]
pub enum QuotaCommand {
    /// Set quotas of a user, or the defaults; each applies separately on every broker
    Set(SetArgs),
    /// Remove the given quotas of a user or of the defaults, or all of them if none is given
    Unset(UnsetArgs),
    /// List all quotas
    #[command(visible_alias = "ls")]
    List,
}

#[derive(Args, Debug)]
#[group(required = true, multiple = false)]
struct Owner {
    /// Name of the user, such as alice or CN=billing
    #[arg(value_name = "USER", value_parser = owner)]
    name: Option<String>,
    /// The defaults, which apply to each user that has no such quota of its own
    #[arg(long)]
    default: bool,
}

/// Arguments of `quota set`.
#[derive(Args, Debug)]
#[command(
    group(ArgGroup::new("limits").required(true).multiple(true)),
    after_help = "Examples:\n  tidelog quota set alice --producer-byte-rate 10MiB\n  \
        tidelog quota set --default --max-connections 100"
)]
pub struct SetArgs {
    #[command(flatten)]
    owner: Owner,
    /// Bytes produced per second, such as 10MiB
    #[arg(long, group = "limits", value_name = "SIZE", value_parser = byte_rate)]
    producer_byte_rate: Option<u64>,
    /// Bytes fetched per second
    #[arg(long, group = "limits", value_name = "SIZE", value_parser = byte_rate)]
    consumer_byte_rate: Option<u64>,
    /// Partitions created per second
    #[arg(long, group = "limits", value_name = "N", value_parser = value_parser!(u64).range(1..))]
    controller_mutation_rate: Option<u64>,
    /// Open connections
    #[arg(long, group = "limits", value_name = "N", value_parser = value_parser!(u64).range(1..))]
    max_connections: Option<u64>,
}

/// Arguments of `quota unset`.
#[derive(Args, Debug)]
pub struct UnsetArgs {
    #[command(flatten)]
    owner: Owner,
    /// Remove the limit on bytes produced
    #[arg(long)]
    producer_byte_rate: bool,
    /// Remove the limit on bytes fetched
    #[arg(long)]
    consumer_byte_rate: bool,
    /// Remove the limit on partitions created
    #[arg(long)]
    controller_mutation_rate: bool,
    /// Remove the limit on connections
    #[arg(long)]
    max_connections: bool,
}

#[derive(Debug, Serialize)]
struct View {
    /// `null` for a default.
    user: Option<String>,
    key: &'static str,
    value: u64,
}

/// The quotas that a user has after a change.
#[derive(Debug, Serialize)]
struct Changed {
    quotas: Vec<View>,
    unconfirmed_brokers: Vec<u32>,
}

const COLUMNS: &[Column] = &[
    Column::text("USER"),
    Column::text("QUOTA"),
    Column::number("VALUE"),
    Column::text("RATE").not_in_plain(),
];

/// Runs a `quota` subcommand.
pub async fn run(globals: &Globals, command: QuotaCommand) -> Result<ExitCode, Failure> {
    match command {
        QuotaCommand::Set(args) => change(globals, "quota.set", &args.owner, args.changes()).await,
        QuotaCommand::Unset(args) => {
            change(globals, "quota.unset", &args.owner, args.changes()).await
        }
        QuotaCommand::List => {
            let quotas = connect(globals).await?.security().quotas().await?;
            let quotas: Vec<View> = quotas.into_iter().map(View::from).collect();
            globals.output().table("quota.list", &quotas, COLUMNS, View::cells)?;
            Ok(ExitCode::SUCCESS)
        }
    }
}

async fn change(
    globals: &Globals,
    kind: &'static str,
    owner: &Owner,
    changes: Vec<QuotaChange>,
) -> Result<ExitCode, Failure> {
    let security = connect(globals).await?.security();
    let applied = security.set_quotas(changes).await?;
    let unconfirmed_brokers = warn_unconfirmed(globals, &applied.unconfirmed);
    let quotas = security.quotas().await?.into_iter().filter(|quota| quota.user == owner.name);
    let changed = Changed { quotas: quotas.map(View::from).collect(), unconfirmed_brokers };
    globals.output().item(kind, &changed, |_| match (&owner.name, changed.quotas.is_empty()) {
        (Some(name), true) => Page::new().sentence(format!("user {name} has no quotas of its own")),
        (None, true) => Page::new().sentence("there are no default quotas"),
        (_, false) => Page::new().table(COLUMNS, changed.quotas.iter().map(View::cells)),
    })?;
    Ok(ExitCode::SUCCESS)
}

impl SetArgs {
    fn changes(&self) -> Vec<QuotaChange> {
        let limits = [
            (QuotaKey::ProduceRate, self.producer_byte_rate),
            (QuotaKey::FetchRate, self.consumer_byte_rate),
            (QuotaKey::CreationRate, self.controller_mutation_rate),
            (QuotaKey::Connections, self.max_connections),
        ];
        let user = self.owner.name.as_deref();
        limits
            .into_iter()
            .filter_map(|(key, value)| Some(QuotaChange::set(user, key, value?)))
            .collect()
    }
}

impl UnsetArgs {
    fn changes(&self) -> Vec<QuotaChange> {
        let keys = [
            (QuotaKey::ProduceRate, self.producer_byte_rate),
            (QuotaKey::FetchRate, self.consumer_byte_rate),
            (QuotaKey::CreationRate, self.controller_mutation_rate),
            (QuotaKey::Connections, self.max_connections),
        ];
        let removes_all = !keys.iter().any(|(_, is_given)| *is_given);
        let keys = keys.into_iter().filter(|(_, is_given)| *is_given || removes_all);
        keys.map(|(key, _)| QuotaChange::unset(self.owner.name.as_deref(), key)).collect()
    }
}

fn owner(text: &str) -> Result<String, String> {
    let name = Some(user_name(text)?).filter(|name| name != "*");
    name.ok_or_else(|| "pass --default for all users".to_owned())
}

fn byte_rate(text: &str) -> Result<u64, String> {
    match parse_size(text.strip_suffix("/s").unwrap_or(text)).map_err(|err| err.to_string())? {
        0 => Err("must be positive; remove a quota with `tidelog quota unset`".to_owned()),
        bytes => Ok(bytes),
    }
}

impl From<Quota> for View {
    fn from(quota: Quota) -> Self {
        Self { user: quota.user, key: quota.key.name(), value: quota.value }
    }
}

impl View {
    fn cells(&self) -> Vec<String> {
        let is_bytes =
            [QuotaKey::ProduceRate, QuotaKey::FetchRate].map(QuotaKey::name).contains(&self.key);
        vec![
            self.user.clone().unwrap_or_else(|| "<default>".to_owned()),
            self.key.to_owned(),
            self.value.to_string(),
            if is_bytes { format!("{}/s", HumanBytes(self.value)) } else { "-".to_owned() },
        ]
    }
}
