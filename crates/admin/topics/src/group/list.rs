//! `tidelog group list`.

use std::process::ExitCode;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use serde::Serialize;
use tidelog_client::admin::{Admin, GroupSummary};
use tidelog_terminal::connection::connect;
use tidelog_terminal::{Column, Failure, Globals, or_dash};
use tokio::time::{Instant, timeout_at};

use super::view::state;

/// How long measuring the lag of all groups may take. An offline partition must not hold up the list.
const LAG_TIMEOUT: Duration = Duration::from_secs(5);

/// How many groups are measured concurrently.
const CONCURRENCY: usize = 16;

/// A group with its state and lag.
#[derive(Debug, Serialize)]
struct Listed {
    group: String,
    state: &'static str,
    members: u32,
    /// The sum over all partitions. Absent if a partition's leader did not respond in time.
    lag_records: Option<u64>,
}

const COLUMNS: &[Column] = &[
    Column::text("GROUP"),
    Column::text("STATE"),
    Column::number("MEMBERS"),
    Column::number("LAG").not_in_plain(),
];

pub(super) async fn run(globals: &Globals) -> Result<ExitCode, Failure> {
    let admin = connect(globals).await?.admin();
    let groups = admin.list_groups().await?;
    let deadline = Instant::now() + globals.timeout.unwrap_or(LAG_TIMEOUT);
    let groups = stream::iter(groups).map(|group| Listed::measure(&admin, group, deadline));
    let mut groups: Vec<Listed> = groups.buffer_unordered(CONCURRENCY).collect().await;
    groups.sort_by(|a, b| a.group.cmp(&b.group));
    globals.output().table("group.list", &groups, COLUMNS, Listed::cells)?;
    Ok(ExitCode::SUCCESS)
}

impl Listed {
    async fn measure(admin: &Admin, summary: GroupSummary, deadline: Instant) -> Self {
        let group = summary.group.to_string();
        let lag_records = timeout_at(deadline, total_lag(admin, &group)).await.ok().flatten();
        Self { group, state: state(summary.state), members: summary.members, lag_records }
    }

    fn cells(&self) -> Vec<String> {
        let (members, lag) = (self.members.to_string(), or_dash(self.lag_records));
        vec![self.group.clone(), self.state.to_owned(), members, lag]
    }
}

/// The group's total lag in records, or `None` if the lag of any partition could not be fetched.
async fn total_lag(admin: &Admin, group: &str) -> Option<u64> {
    let partitions = admin.describe_group(group).await.ok()?.partitions;
    let lags = partitions.into_iter().filter_map(|partition| partition.lag);
    lags.map(|lag| lag.ok().map(|lag| lag.records)).sum()
}
