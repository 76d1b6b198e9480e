//! `tidelog partition unsafe-recover`: recovers Raft groups that have permanently lost their
//! quorum. Each is restarted from one surviving replica. Like Kafka's unclean leader election, this
//! can lose acknowledged records.

use std::process::ExitCode;
use std::time::Duration;

use serde::Serialize;
use tidelog_client::BrokerId;
use tidelog_client::admin::{RecoveredGroup, UnsafeRecovery};
use tidelog_terminal::connection::connect;
use tidelog_terminal::{Column, Failure, Globals, Page, Zone, confirm, plural};
use tidelog_types::Timestamp;

use super::args::UnsafeRecoverArgs;

/// The timeout for recovering all Raft groups.
const TIMEOUT: Duration = Duration::from_secs(60);

const KIND: &str = "partition.unsafe-recover";

const COLUMNS: &[Column] = &[
    Column::text("PARTITION"),
    Column::number("END-OFFSET"),
    Column::number("COMMITTED"),
    Column::text("LAST-APPEND"),
    Column::text("STATE"),
];

/// The recovery plan or result. `gone` lists the partitions without a surviving replica.
#[derive(Debug, Serialize)]
struct Report {
    from: u32,
    lost: Vec<u32>,
    groups: Vec<RaftGroupReport>,
    gone: Vec<String>,
}

#[derive(Debug, Serialize)]
struct RaftGroupReport {
    partition: String,
    end_offset: u64,
    high_watermark: u64,
    append_time_ms: i64,
    recovered_at: Option<u64>,
    refusal: Option<String>,
}

pub(super) async fn run(globals: &Globals, args: &UnsafeRecoverArgs) -> Result<ExitCode, Failure> {
    if globals.yes && args.lost.is_empty() && !args.dry_run {
        let failure = Failure::usage("with -y, you must state which brokers are permanently lost");
        return Err(failure.next_step("list them with --lost, such as --lost 2,3"));
    }
    let client = connect(globals).await?;
    let (admin, from) = (client.admin(), BrokerId(args.from));
    let brokers = admin.cluster().await?.brokers;
    let found = brokers.iter().find(|broker| broker.id == from);
    let Some(address) = found.map(|broker| broker.address.clone()) else {
        let all: Vec<_> = brokers.iter().map(|broker| broker.id.to_string()).collect();
        let failure = Failure::usage(format!("there is no broker {from}"));
        return Err(failure.next_step(format!("brokers are {}", all.join(", "))));
    };
    let lost: Vec<_> = args.lost.iter().copied().map(BrokerId).collect();
    let plan = admin.plan_unsafe_recovery_at(&address, from, &lost, &args.partitions).await?;
    let ready = plan.groups.iter().filter(|group| group.refusal.is_none()).count() as u64;
    if args.dry_run || !globals.yes || ready == 0 {
        Report::new(args, &plan).print(globals)?;
    }
    if args.dry_run {
        return Ok(ExitCode::SUCCESS);
    }
    if ready == 0 {
        return Err(Failure::new(format!("nothing can be recovered from broker {from}")));
    }
    confirm(globals, &consequence(args, &plan, ready))?;
    let done = admin.unsafe_recover_at(&address, from, &plan.lost, &args.partitions, TIMEOUT);
    let report = Report::new(args, &done.await?);
    report.print(globals)?;
    let left = report.groups.iter().filter(|group| group.refusal.is_some()).count() as u64;
    if left == 0 {
        return Ok(ExitCode::SUCCESS);
    }
    let failure = Failure::new(format!("{} could not be recovered", plural(left, "Raft group")));
    Err(failure.next_step("see the STATE column for the reason, then try again"))
}

/// Describes the irreversible effects for the confirmation prompt.
fn consequence(args: &UnsafeRecoverArgs, plan: &UnsafeRecovery, ready: u64) -> String {
    let (damaged, dead): (Vec<BrokerId>, Vec<_>) =
        plan.lost.iter().partition(|id| plan.damaged.contains(id));
    let effects = [("permanently excludes", dead), ("gives up the damaged replicas of", damaged)];
    let effects =
        effects.iter().filter(|(_, brokers)| !brokers.is_empty()).map(|(effect, brokers)| {
            format!(
                "{effect} brokers {} and ",
                Vec::from_iter(brokers.iter().map(ToString::to_string)).join(", ")
            )
        });
    let (effects, from) = (String::from_iter(effects), args.from);
    let groups = plural(ready, "Raft group");
    format!(
        "this {effects}recovers {groups} from broker {from}: \
         acknowledged records that broker {from} lacks will be lost"
    )
}

impl Report {
    fn new(args: &UnsafeRecoverArgs, reported: &UnsafeRecovery) -> Self {
        Self {
            from: args.from,
            lost: reported.lost.iter().map(|broker| broker.0).collect(),
            groups: reported.groups.iter().map(RaftGroupReport::new).collect(),
            gone: reported.gone.iter().map(ToString::to_string).collect(),
        }
    }

    fn print(&self, globals: &Globals) -> Result<(), Failure> {
        Ok(globals.output().item(KIND, self, |zone| self.page(zone))?)
    }

    fn page(&self, zone: Zone) -> Page {
        let lost: Vec<_> = self.lost.iter().map(ToString::to_string).collect();
        let mut properties = vec![("from", self.from.to_string()), ("lost", lost.join(" "))];
        if !self.gone.is_empty() {
            properties.push(("without any replica", self.gone.join(" ")));
        }
        Page::new()
            .properties(properties)
            .table(COLUMNS, self.groups.iter().map(|group| group.cells(zone)))
    }
}

impl RaftGroupReport {
    fn new(group: &RecoveredGroup) -> Self {
        let name = group.partition.as_ref();
        Self {
            partition: name.map_or_else(|| "metadata".to_owned(), ToString::to_string),
            end_offset: group.end_offset.0,
            high_watermark: group.high_watermark.0,
            append_time_ms: group.append_time.0,
            recovered_at: group.recovered_at.map(|at| at.0),
            refusal: group.refusal.clone(),
        }
    }

    fn cells(&self, zone: Zone) -> Vec<String> {
        let state = match (&self.refusal, self.recovered_at) {
            (Some(refusal), _) => refusal.clone(),
            (None, Some(_)) => "recovered".to_owned(),
            (None, None) => "recoverable".to_owned(),
        };
        let last_append = match self.append_time_ms {
            0 => "-".to_owned(),
            ms => zone.show(Timestamp(ms)),
        };
        vec![
            self.partition.clone(),
            self.end_offset.to_string(),
            self.high_watermark.to_string(),
            last_append,
            state,
        ]
    }
}
