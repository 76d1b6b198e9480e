//! `tidelog partition scrub`.

use std::process::ExitCode;
use std::time::Duration;

use futures_util::future::join_all;
use serde::Serialize;
use tidelog_client::BrokerId;
use tidelog_client::admin::{Admin, ScrubReport};
use tidelog_terminal::connection::{broker_addresses, connect, replicas};
use tidelog_terminal::{Column, Exit, Failure, Globals, Page, with_sources};

use super::args::ScrubArgs;

/// A timeout so long that it never expires in practice. Verifying a replica that fills a whole disk
/// can take hours, and the user can press Ctrl-C.
const TIMEOUT: Duration = Duration::from_secs(7 * 24 * 60 * 60);

/// The result of verifying one replica's checksums. The corruption found is in three lists:
/// - `mended`: corruption that was repaired.
/// - `stepped_out`: corruption that keeps the replica out of service until it is repaired.
/// - `left`: corruption that remains.
#[derive(Debug, Serialize)]
struct ScrubResult {
    broker: u32,
    bytes: u64,
    mended: Vec<String>,
    stepped_out: Vec<String>,
    left: Vec<String>,
    problem: Option<String>,
}

/// The scrub results of all replicas.
#[derive(Debug, Serialize)]
struct Report {
    topic: String,
    partition: u32,
    replicas: Vec<ScrubResult>,
}

const COLUMNS: &[Column] =
    &[Column::number("BROKER"), Column::number("BYTES"), Column::text("CORRUPTION")];

pub(super) async fn run(globals: &Globals, args: &ScrubArgs) -> Result<ExitCode, Failure> {
    let client = connect(globals).await?;
    let admin = client.admin();
    let name = &args.partition;
    let replicas = replicas(&admin, name).await?;
    let requests: Vec<BrokerId> = match args.broker.map(BrokerId) {
        Some(broker) if replicas.contains(&broker) => vec![broker],
        Some(broker) => {
            let has = replicas.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
            let failure = Failure::new(format!("broker {broker} has no replica of {name}"));
            return Err(failure
                .exit(Exit::Usage)
                .next_step(format!("its replicas are on brokers {has}")));
        }
        None => replicas,
    };
    let addresses = broker_addresses(&admin).await?;
    let requests = requests.into_iter().map(|id| scrub(&admin, id, addresses.get(&id), args));
    let report = Report {
        topic: name.topic.to_string(),
        partition: name.partition.0,
        replicas: join_all(requests).await,
    };
    let rows = report.replicas.iter().flat_map(ScrubResult::rows);
    globals.output().item("partition.scrub", &report, |_| Page::new().table(COLUMNS, rows))?;
    if report.replicas.iter().all(ScrubResult::is_intact) {
        return Ok(ExitCode::SUCCESS);
    }
    let failure =
        Failure::new(format!("some replicas of {name} are corrupt or could not be scrubbed"));
    Err(failure.next_step(format!("check their status: tidelog partition raft {name}")))
}

async fn scrub(
    admin: &Admin,
    id: BrokerId,
    address: Option<&String>,
    args: &ScrubArgs,
) -> ScrubResult {
    let rate = args.rate.map_or(0, |mb| u64::from(mb) * 1_000_000);
    let reported = match address {
        Some(address) => admin.scrub_at(address, &args.partition, rate, TIMEOUT).await,
        None => return ScrubResult::new(id, Err("the broker's address is unknown".to_owned())),
    };
    ScrubResult::new(id, reported.map_err(|error| with_sources(&error)))
}

impl ScrubResult {
    fn new(id: BrokerId, reported: Result<ScrubReport, String>) -> Self {
        let (info, problem) = match reported {
            Ok(info) => (info, None),
            Err(problem) => (ScrubReport::default(), Some(problem)),
        };
        let (bytes, mended) = (info.bytes, info.mended);
        let (stepped_out, left) = (info.stepped_out, info.left);
        Self { broker: id.0, bytes, mended, stepped_out, left, problem }
    }

    /// Returns whether the replica was scrubbed and has no remaining corruption.
    fn is_intact(&self) -> bool {
        self.stepped_out.is_empty() && self.left.is_empty() && self.problem.is_none()
    }

    fn rows(&self) -> Vec<Vec<String>> {
        let reported = |what: &'static str| move |line: &String| format!("{what}: {line}");
        let mut lines: Vec<String> = Vec::new();
        lines.extend(self.mended.iter().map(reported("repaired")));
        lines.extend(self.stepped_out.iter().map(reported("quarantined until repaired")));
        lines.extend(self.left.iter().map(reported("not repaired")));
        lines.extend(self.problem.iter().map(reported("not scrubbed")));
        if lines.is_empty() {
            lines.push("none".to_owned());
        }
        let row = |line| vec![self.broker.to_string(), self.bytes.to_string(), line];
        lines.into_iter().map(row).collect()
    }
}
