//! `tidelog topic set-replication-factor`.

use std::process::ExitCode;
use std::time::Duration;

use serde::Serialize;
use tidelog_client::admin::{Admin, PartitionDescription, PlannedMove};
use tidelog_terminal::connection::connect;
use tidelog_terminal::{Failure, Globals, Page, confirm, plural};
use tokio::time::{sleep, timeout};

use super::args::SetReplicationFactorArgs;
use super::planned_move::{MOVES, Move};

const POLL_INTERVAL: Duration = Duration::from_millis(200);
const FOLLOW_PROGRESS: &str = "follow the progress: tidelog partition list --moving";

/// The output of `topic set-replication-factor`.
#[derive(Debug, Serialize)]
struct Report {
    topic: String,
    replication_factor: u32,
    dry_run: bool,
    /// Whether the command saw every partition finish moving to its new replicas.
    settled: bool,
    moves: Vec<Move>,
}

/// Changes the replication factor. Asks first if that removes replicas.
pub async fn run(globals: &Globals, args: &SetReplicationFactorArgs) -> Result<ExitCode, Failure> {
    let client = connect(globals).await?;
    let admin = client.admin();
    let mut moves = admin.plan_replication_factor(&args.topic, args.factor).await?;
    if !args.dry_run && !moves.is_empty() {
        confirm_removal(globals, args, &moves)?;
        moves = admin.set_replication_factor(&args.topic, args.factor).await?;
    }
    let settled = match args.wait {
        Some(limit) => {
            let waited = timeout(limit, wait_until_settled(&admin, args)).await;
            waited.ok().transpose()?.is_some()
        }
        None => moves.is_empty() && is_settled(&admin, args).await?,
    };
    let report = Report {
        topic: args.topic.to_string(),
        replication_factor: args.factor,
        dry_run: args.dry_run,
        settled,
        moves: moves.iter().map(Move::new).collect(),
    };
    globals.output().item("topic.set-replication-factor", &report, |_| report.page())?;
    if args.wait.is_some() && !settled {
        let message = format!("timed out: replicas of {} are still moving", args.topic);
        return Err(Failure::new(message)
            .next_step("the moves continue: run this command again to keep waiting"));
    }
    Ok(ExitCode::SUCCESS)
}

fn confirm_removal(
    globals: &Globals,
    args: &SetReplicationFactorArgs,
    moves: &[PlannedMove],
) -> Result<(), Failure> {
    let before = moves.iter().map(|one| one.before.len()).max().unwrap_or_default();
    let (topic, after) = (&args.topic, args.factor);
    if before <= after as usize {
        return Ok(());
    }
    confirm(
        globals,
        &format!("this lowers the replication factor of {topic} from {before} to {after}"),
    )
}

async fn wait_until_settled(admin: &Admin, args: &SetReplicationFactorArgs) -> Result<(), Failure> {
    loop {
        match is_settled(admin, args).await {
            Ok(true) => return Ok(()),
            Err(error) if !error.is_retriable() => return Err(error.into()),
            _ => sleep(POLL_INTERVAL).await,
        }
    }
}

/// Returns whether the change is complete: no partition is moving, and each has the requested
/// number of replicas. The second check is needed because a broker with stale metadata doesn't know
/// of the change yet, and so reports no move in progress.
async fn is_settled(
    admin: &Admin,
    args: &SetReplicationFactorArgs,
) -> Result<bool, tidelog_client::Error> {
    let is_done = |partition: &PartitionDescription| {
        partition.is_settled() && partition.replicas.len() == args.factor as usize
    };
    Ok(admin.describe_topic(&args.topic).await?.partitions.iter().all(is_done))
}

impl Report {
    fn page(&self) -> Page {
        let Self { topic, replication_factor: factor, .. } = self;
        let page = match self.moves.is_empty() {
            true => Page::new(),
            false => Page::new().table(MOVES, self.moves.iter().map(Move::cells)),
        };
        if self.settled {
            page.verdict(true, format!("{topic} has replication factor {factor}"))
        } else if self.dry_run {
            page.sentence(format!("{} would change", plural(self.moves.len() as u64, "partition")))
        } else {
            page.sentence(format!("{topic} is changing to replication factor {factor}"))
                .sentence(FOLLOW_PROGRESS)
        }
    }
}
