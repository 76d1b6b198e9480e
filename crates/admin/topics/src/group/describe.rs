//! `tidelog group describe`.

use std::io::{self, IsTerminal, Write};
use std::process::ExitCode;
use std::time::Duration;

use tidelog_client::admin::{Admin, GroupDescription};
use tidelog_terminal::connection::connect;
use tidelog_terminal::connection::offsets::compacted_topics;
use tidelog_terminal::names::group_name;
use tidelog_terminal::{Failure, Globals, Interrupt, Outcomes, Output};
use tidelog_types::CollectTree;
use tokio::time::{MissedTickBehavior, interval};

use super::args::DescribeArgs;
use super::lag::Lag;
use super::view::GroupView;

/// The refresh interval of `--watch`.
const REFRESH_INTERVAL: Duration = Duration::from_secs(1);
/// The ANSI sequence that moves the cursor home and clears the screen.
const CLEAR: &[u8] = b"\x1b[H\x1b[2J";

pub(super) async fn run(globals: &Globals, args: &DescribeArgs) -> Result<ExitCode, Failure> {
    let group = group_name(&args.group)?;
    let admin = connect(globals).await?.admin();
    let info = admin.describe_group(group.as_str()).await?;
    if args.watch {
        return watch(globals.output(), args, &admin, info).await;
    }
    show(globals.output(), args, &admin, info).await?.finish()
}

/// Shows the group repeatedly, until it is deleted or a signal arrives. Retriable errors are
/// printed and retried.
async fn watch(
    output: Output,
    args: &DescribeArgs,
    admin: &Admin,
    info: GroupDescription,
) -> Result<ExitCode, Failure> {
    let mut interrupt = Interrupt::listen_with_stdout()?;
    let mut ticks = interval(REFRESH_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    ticks.tick().await;
    let screen = io::stdout().is_terminal() && !output.is_json();
    let mut next = Some(info);
    loop {
        if let Some(info) = next.take() {
            if screen {
                io::stdout().write_all(CLEAR)?;
            }
            // Don't fail if a partition's leader did not respond. That partition's row shows dashes
            // until a later refresh succeeds.
            show(output, args, admin, info).await?;
        }
        let refresh = async {
            ticks.tick().await;
            admin.describe_group(&args.group).await
        };
        match interrupt.race(refresh).await {
            None => return Ok(ExitCode::SUCCESS),
            Some(Ok(info)) => next = Some(info),
            Some(Err(error)) if error.is_retriable() => {
                writeln!(io::stderr(), "{}", Failure::from(error))?;
            }
            Some(Err(error)) => return Err(error.into()),
        }
    }
}

/// Prints the group's members, or its lag with `--lag`.
async fn show(
    output: Output,
    args: &DescribeArgs,
    admin: &Admin,
    info: GroupDescription,
) -> Result<Outcomes, Failure> {
    let mut outcomes = Outcomes::default();
    if !args.lag {
        let group = GroupView::from(&info);
        output.item("group.describe", &group, |_| group.page())?;
        return Ok(outcomes);
    }
    let is_upper_bound = lags_in_compacted_topic(admin, &info).await;
    let lag = Lag::from(info);
    output.items("group.lag", &lag.partitions, |zone| lag.page(zone, is_upper_bound))?;
    lag.partitions.iter().skip(lag.errors.len()).for_each(|_| outcomes.succeed());
    lag.errors.into_iter().for_each(|failure| outcomes.fail(failure));
    Ok(outcomes)
}

/// Whether the group has lag in a compacted topic. Such a lag may include records that compaction
/// has removed.
async fn lags_in_compacted_topic(admin: &Admin, info: &GroupDescription) -> bool {
    let behind =
        info.partitions.iter().filter(|it| matches!(it.lag, Some(Ok(lag)) if lag.records > 0));
    let topics = behind.map(|it| it.partition.topic.clone()).collect_tree();
    // If the topics cannot be described, assume that they are compacted. The output then says "at
    // most N records behind", which is true either way.
    compacted_topics(admin, topics).await.map_or(true, |compacted| !compacted.is_empty())
}
