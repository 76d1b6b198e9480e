//! `tidelog partition move`.

use std::collections::BTreeSet;
use std::process::ExitCode;
use std::time::Duration;

use serde::Serialize;
use tidelog_client::Client;
use tidelog_client::admin::PartitionMove;
use tidelog_terminal::connection::connect;
use tidelog_terminal::{Column, Failure, Globals, Page, confirm, ids, plural};
use tidelog_types::{CollectTree, TopicName, TopicPartition};
use tokio::time::{Instant, sleep};

use super::args::MoveArgs;
use crate::topic::{PartitionView, describe};

/// How often `--wait` polls the progress.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The status of one partition's move.
#[derive(Debug, Serialize)]
struct Moved {
    topic: String,
    partition: u32,
    replicas: Vec<u32>,
    /// New replicas that are not voters yet.
    joining: Vec<u32>,
    /// Old replicas that have not been removed yet.
    leaving: Vec<u32>,
    settled: bool,
}

/// The maximum number of partitions named in the prompt.
const NAMED_MAX: usize = 10;

const COLUMNS: &[Column] =
    &[Column::text("PARTITION"), Column::text("REPLICAS"), Column::text("MOVING")];

pub(super) async fn run(globals: &Globals, args: &MoveArgs) -> Result<ExitCode, Failure> {
    let client = connect(globals).await?;
    let admin = client.admin();
    if args.dry_run {
        let changed = admin.check_moves(args.moves.clone()).await?;
        let sentence = format!("{} would move", plural(changed, "partition"));
        globals.output().item("partition.move", &changed, |_| Page::new().sentence(sentence))?;
        return Ok(ExitCode::SUCCESS);
    }
    // Validate first, so that the user is not asked to confirm an invalid move.
    admin.check_moves(args.moves.clone()).await?;
    confirm_fewer(globals, args, &describe_moving(&client, args).await?)?;
    for one in args.moves.iter().filter(|_| args.evict) {
        client.remote().evict(&one.partition).await?;
    }
    admin.move_partitions(args.moves.clone()).await?;
    let deadline = args.wait.map(|wait| Instant::now() + wait);
    let mut views = describe_moving(&client, args).await?;
    while let Some(deadline) = deadline {
        let is_complete = views.iter().all(|(name, view)| is_complete(args, name, view));
        if is_complete || Instant::now() + POLL_INTERVAL >= deadline {
            break;
        }
        sleep(POLL_INTERVAL).await;
        views = describe_moving(&client, args).await?;
    }
    let moved =
        views.iter().map(|(name, view)| Moved::new(name, view, is_complete(args, name, view)));
    let moved: Vec<Moved> = moved.collect();
    let row = |(name, view): &(TopicPartition, PartitionView)| {
        vec![name.to_string(), ids(&view.replicas), view.moving()]
    };
    let page = |_| Page::new().table(COLUMNS, views.iter().map(row));
    globals.output().items("partition.move", &moved, page)?;
    let rest = moved.iter().filter(|one| !one.settled).count();
    if rest == 0 || args.wait.is_none() {
        return Ok(ExitCode::SUCCESS);
    }
    let failure =
        Failure::new(format!("timed out with {} still moving", plural(rest as u64, "partition")));
    Err(failure.next_step("follow the progress: tidelog partition list --moving"))
}

/// Asks for confirmation if a move reduces a partition's number of replicas.
fn confirm_fewer(
    globals: &Globals,
    args: &MoveArgs,
    views: &[(TopicPartition, PartitionView)],
) -> Result<(), Failure> {
    let replicas = |name: &TopicPartition| {
        let view = views.iter().find(|(named, _)| named == name);
        view.map_or(0, |(_, view)| view.replicas.len())
    };
    let fewer = args.moves.iter().filter(|one| one.replicas.len() < replicas(&one.partition));
    let fewer = fewer.map(|PartitionMove { partition, replicas: left }| {
        format!("{partition} with {} of its {} replicas", left.len(), replicas(partition))
    });
    let fewer: Vec<String> = fewer.collect();
    if fewer.is_empty() {
        return Ok(());
    }
    let named = fewer.iter().take(NAMED_MAX).cloned().collect::<Vec<_>>().join(", ");
    let more = match fewer.len().saturating_sub(NAMED_MAX) {
        0 => String::new(),
        more => format!(" and {more} more with fewer replicas"),
    };
    confirm(globals, &format!("this leaves {named}{more}"))
}

/// Returns whether a partition's move is complete: no move is in progress, and the partition has
/// the requested replicas. The second check is needed because a broker with stale metadata doesn't
/// know of the move yet, and so reports none in progress.
fn is_complete(args: &MoveArgs, name: &TopicPartition, view: &PartitionView) -> bool {
    let wanted = args.moves.iter().find(|one| one.partition == *name);
    let wanted = wanted.into_iter().flat_map(|one| one.replicas.iter().map(|id| id.0));
    let wanted: BTreeSet<u32> = wanted.collect_tree();
    view.is_settled() && view.replicas.iter().copied().collect_tree::<BTreeSet<_>>() == wanted
}

/// Fetches the current state of the partitions that the user asked to move.
async fn describe_moving(
    client: &Client,
    args: &MoveArgs,
) -> Result<Vec<(TopicPartition, PartitionView)>, Failure> {
    let mut names: Vec<TopicName> =
        args.moves.iter().map(|one| one.partition.topic.clone()).collect();
    names.sort_unstable();
    names.dedup();
    let mut views = Vec::new();
    for (name, topic) in describe(client, &names).await? {
        for view in topic?.partitions {
            let named = view.named(&name);
            if args.moves.iter().any(|one| one.partition == named) {
                views.push((named, view));
            }
        }
    }
    Ok(views)
}

impl Moved {
    fn new(name: &TopicPartition, view: &PartitionView, settled: bool) -> Self {
        Self {
            topic: name.topic.to_string(),
            partition: name.partition.0,
            replicas: view.replicas.clone(),
            joining: view.joining.clone(),
            leaving: view.leaving.clone(),
            settled,
        }
    }
}
