//! `tidelog transaction`: inspects transactions, and aborts those that hold back consumers.

use std::process::ExitCode;

use clap::{Args, Subcommand};
use serde::Serialize;
use tidelog_client::Admin;
use tidelog_client::admin::{TransactionState, TransactionSummary};
use tidelog_terminal::connection::connect;
use tidelog_terminal::moment::now;
use tidelog_terminal::names::topic_partition;
use tidelog_terminal::{Column, Failure, Globals, Page, confirm, or_dash};
use tidelog_types::{ProducerId, Timestamp, TopicPartition};

/// Inspect and abort transactions.
#[derive(Debug, Subcommand)]
pub enum TransactionCommand {
    /// List the unfinished transactions
    #[command(visible_alias = "ls")]
    List(ListArgs),
    /// Show a transactional id, and the partitions and groups of its transaction
    Describe {
        /// The transactional id
        id: String,
    },
    /// Abort an open transaction without waiting for its timeout
    Abort(AbortArgs),
}

/// Arguments of `transaction list`.
#[derive(Args, Debug)]
pub struct ListArgs {
    /// Also list the transactional ids that have no unfinished transaction
    #[arg(long, conflicts_with = "partition")]
    all: bool,
    /// List the transactions that hold back the consumers of this partition
    #[arg(long, value_name = "TOPIC/PARTITION", value_parser = topic_partition)]
    partition: Option<TopicPartition>,
}

/// Arguments of `transaction abort`.
#[derive(Args, Debug)]
#[command(
    after_help = "After an unsafe recovery, a partition can have an open transaction that no \
    coordinator knows. `transaction list --partition` shows it without a transactional id. Abort it \
    with --partition and --producer-id."
)]
pub struct AbortArgs {
    /// The transactional id
    #[arg(required_unless_present = "partition", conflicts_with_all = ["partition", "producer_id"])]
    id: Option<String>,
    /// The partition of an orphaned transaction
    #[arg(long, value_name = "TOPIC/PARTITION", value_parser = topic_partition, requires = "producer_id")]
    partition: Option<TopicPartition>,
    /// The producer id of an orphaned transaction
    #[arg(long, value_name = "ID", requires = "partition")]
    producer_id: Option<i64>,
}

/// A transactional id and its latest transaction.
#[derive(Debug, Serialize)]
struct Listed {
    transactional_id: String,
    state: &'static str,
    producer_id: i64,
    producer_epoch: i16,
    /// The age of the transaction, if it is unfinished.
    open_seconds: Option<i64>,
    timeout_ms: u128,
}

/// A transaction that is open in a partition.
#[derive(Debug, Serialize)]
struct Open {
    /// Absent if no coordinator knows the transaction, or the caller may not describe it.
    transactional_id: Option<String>,
    producer_id: i64,
    producer_epoch: i16,
    first_offset: u64,
    open_seconds: i64,
}

#[derive(Debug, Serialize)]
struct Described {
    #[serde(flatten)]
    summary: Listed,
    partitions: Vec<String>,
    groups: Vec<String>,
}

#[derive(Debug, Serialize)]
struct Aborted {
    transactional_id: Option<String>,
    partition: Option<String>,
    producer_id: Option<i64>,
}

const LISTED_COLUMNS: &[Column] = &[
    Column::text("TRANSACTIONAL-ID"),
    Column::text("STATE"),
    Column::number("PRODUCER-ID"),
    Column::number("EPOCH"),
    Column::number("OPEN-SECONDS"),
];

const OPEN_COLUMNS: &[Column] = &[
    Column::text("TRANSACTIONAL-ID"),
    Column::number("PRODUCER-ID"),
    Column::number("FIRST-OFFSET"),
    Column::number("OPEN-SECONDS"),
];

/// Runs a `transaction` subcommand.
pub async fn run(globals: &Globals, command: TransactionCommand) -> Result<ExitCode, Failure> {
    let admin = connect(globals).await?.admin();
    match command {
        TransactionCommand::List(ListArgs { partition: Some(at), .. }) => {
            list_open(globals, &admin, &at).await?
        }
        TransactionCommand::List(ListArgs { all, .. }) => list(globals, &admin, all).await?,
        TransactionCommand::Describe { id } => describe(globals, &admin, &id).await?,
        TransactionCommand::Abort(args) => abort(globals, &admin, args).await?,
    }
    Ok(ExitCode::SUCCESS)
}

async fn list(globals: &Globals, admin: &Admin, all: bool) -> Result<(), Failure> {
    let summaries = match all {
        true => admin.list_transactions().await?,
        false => admin.list_unfinished_transactions().await?,
    };
    let listed: Vec<_> = summaries.into_iter().map(Listed::from).collect();
    let cells = |it: &Listed| {
        let (id, epoch) = (it.producer_id.to_string(), it.producer_epoch.to_string());
        vec![it.transactional_id.clone(), it.state.to_owned(), id, epoch, or_dash(it.open_seconds)]
    };
    Ok(globals.output().table("transaction.list", &listed, LISTED_COLUMNS, cells)?)
}

async fn list_open(globals: &Globals, admin: &Admin, at: &TopicPartition) -> Result<(), Failure> {
    let open = admin.list_open_transactions(at).await?;
    // All ids, because a transaction may have finished since the partition listed it.
    let known = if open.is_empty() { Vec::new() } else { admin.list_transactions().await? };
    let open = open.into_iter().map(|it| Open {
        transactional_id: known
            .iter()
            .find(|known| known.producer.id == it.producer.id)
            .map(|known| known.transactional_id.clone()),
        producer_id: it.producer.id.0,
        producer_epoch: it.producer.epoch.0,
        first_offset: it.first_offset.0,
        open_seconds: age(it.started),
    });
    let cells = |it: &Open| {
        let (producer, offset) = (it.producer_id.to_string(), it.first_offset.to_string());
        vec![or_dash(it.transactional_id.as_ref()), producer, offset, it.open_seconds.to_string()]
    };
    Ok(globals.output().table(
        "transaction.open",
        &open.collect::<Vec<_>>(),
        OPEN_COLUMNS,
        cells,
    )?)
}

async fn describe(globals: &Globals, admin: &Admin, id: &str) -> Result<(), Failure> {
    let description = admin.describe_transaction(id).await?;
    let described = Described {
        summary: description.summary.into(),
        partitions: description.partitions.iter().map(ToString::to_string).collect(),
        groups: description.groups,
    };
    let Described { summary, partitions, groups } = &described;
    let joined = |names: &[String]| or_dash((!names.is_empty()).then(|| names.join(", ")));
    let page = |_| {
        Page::new().properties([
            ("transactional id", summary.transactional_id.clone()),
            ("state", summary.state.to_owned()),
            ("producer id", summary.producer_id.to_string()),
            ("producer epoch", summary.producer_epoch.to_string()),
            ("timeout", format!("{} ms", summary.timeout_ms)),
            ("open for", or_dash(summary.open_seconds.map(|it| format!("{it} s")))),
            ("partitions", joined(partitions)),
            ("groups", joined(groups)),
        ])
    };
    Ok(globals.output().item("transaction.describe", &described, page)?)
}

async fn abort(globals: &Globals, admin: &Admin, args: AbortArgs) -> Result<(), Failure> {
    let what = match (&args.id, args.partition.as_ref().zip(args.producer_id)) {
        (Some(id), _) => {
            // Fail for an unknown id before asking for confirmation.
            let id = admin.describe_transaction(id).await?.summary.transactional_id;
            let what = format!("the open transaction of {id}");
            confirm(globals, &format!("this aborts {what}, and discards its records and offsets"))?;
            admin.abort_transaction(&id).await?;
            what
        }
        (None, Some((at, producer))) => {
            let what = format!("the transaction of producer {producer} in {at}");
            confirm(
                globals,
                &format!("this aborts {what}, even if it committed in other partitions"),
            )?;
            admin.abort_orphaned_transaction(at, ProducerId(producer)).await?;
            what
        }
        (None, None) => unreachable!("clap requires an id, or a partition and a producer id"),
    };
    let partition = args.partition.map(|it| it.to_string());
    let aborted = Aborted { transactional_id: args.id, partition, producer_id: args.producer_id };
    let page = |_| Page::new().sentence(format!("aborted {what}"));
    Ok(globals.output().item("transaction.abort", &aborted, page)?)
}

impl From<TransactionSummary> for Listed {
    fn from(summary: TransactionSummary) -> Self {
        let state = match summary.state {
            TransactionState::Empty => "empty",
            TransactionState::Ongoing => "ongoing",
            TransactionState::PrepareCommit => "committing",
            TransactionState::PrepareAbort => "aborting",
            TransactionState::CompleteCommit => "committed",
            TransactionState::CompleteAbort => "aborted",
            _ => "unknown",
        };
        Self {
            transactional_id: summary.transactional_id,
            state,
            producer_id: summary.producer.id.0,
            producer_epoch: summary.producer.epoch.0,
            open_seconds: summary.started.map(age),
            timeout_ms: summary.timeout.as_millis(),
        }
    }
}

fn age(started: Timestamp) -> i64 {
    now().0.saturating_sub(started.0).max(0) / 1_000
}
