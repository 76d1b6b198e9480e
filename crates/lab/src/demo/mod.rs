//! `tidelog demo`: produces 200,000 orders to three brokers, kills a leader under load, then kills
//! and restarts all brokers and audits the topic.
//!
//! The brokers are real processes and are killed with SIGKILL. The producers record every ack in a
//! file, and a separate process reads the topic and compares it with those files. With
//! `--existing`, the demo uses an existing cluster and kills no brokers.

mod error;
mod existing;
mod load;
mod read_back;
mod report;
mod scenario;
mod syncs;
mod verifier;

use std::path::PathBuf;
use std::process::ExitCode;

use futures_util::FutureExt;
use tidelog_terminal::connection::Access;
use tidelog_terminal::{CredentialOptions, Failure, Globals, Interrupt, Login, Target, runtime};
use tidelog_types::TopicName;
pub use tidelog_workload::{LoadSetup, LoadStats, order};

use crate::local::WorkDir;
pub use error::Error;
pub use load::{Load, connect, connect_with_tls};
pub use read_back::{ledger_of, read_all, reduce};
pub use report::{BrokerReport, Kill, Report, Shape};
pub use scenario::leader_now;

/// The topic of the orders.
pub const TOPIC: &str = "orders";
const PARTITIONS: u32 = 3;
const BROKERS: u32 = 3;

/// Arguments of `tidelog demo`.
#[derive(Clone, Debug, clap::Args)]
pub struct Args {
    /// Number of order events to produce
    #[arg(long, default_value_t = 200_000, value_parser = clap::value_parser!(u64).range(100..))]
    pub records: u64,
    /// Number of concurrent producers
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u32).range(1..=64))]
    pub producers: u32,
    /// Directory for the brokers' data and log files, and for the files that list the acknowledged
    /// records; it is not deleted afterwards [default: a temporary directory, deleted unless the
    /// demo fails]
    #[arg(long)]
    pub dir: Option<PathBuf>,
    /// Use the cluster given by --bootstrap, --context or the environment. No brokers are killed
    #[arg(long)]
    pub existing: bool,
    /// With --existing: name of the temporary topic [default: orders-demo-…]
    #[arg(long, value_name = "TOPIC")]
    pub topic: Option<TopicName>,
    /// With --existing: number of partitions [default: 3]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    pub partitions: Option<u32>,
    /// With --existing: replication factor [default: the cluster's default]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    pub replicas: Option<u32>,
    /// With --existing: do not delete the topic afterwards
    #[arg(long)]
    pub keep: bool,
    /// Seed for generating the orders [default: random]
    #[arg(long)]
    pub seed: Option<u64>,
    /// Audit the topic against the ack files in this directory (used internally by the demo)
    #[arg(long, hide = true, value_name = "DIR")]
    pub read_back: Option<PathBuf>,
}

/// Runs the demo or, with `--read-back`, its verification process.
///
/// # Errors
/// Fails if the demo cannot finish or the audit fails.
pub fn run(globals: &Globals, args: Args) -> Result<ExitCode, Failure> {
    let runtime = runtime::server(None)?;
    if let Some(dir) = &args.read_back {
        return runtime.block_on(run_read_back(globals, &args, dir).boxed_local());
    }
    args.check(globals)?;
    match args.existing {
        true => runtime.block_on(existing::run(globals, &args).boxed_local()),
        false => runtime.block_on(run_local(globals, &args).boxed_local()),
    }
}

impl Args {
    /// Rejects flags that need `--existing`. Ignoring them could make users think that their own
    /// cluster was tested.
    fn check(&self, globals: &Globals) -> Result<(), Failure> {
        if self.existing {
            return Ok(());
        }
        let of_a_topic = [
            ("--topic", self.topic.is_some()),
            ("--partitions", self.partitions.is_some()),
            ("--replicas", self.replicas.is_some()),
            ("--keep", self.keep),
        ];
        if let Some((flag, _)) = of_a_topic.iter().find(|(_, given)| *given) {
            let failure = Failure::usage(format!("{flag} requires --existing"));
            return Err(failure.next_step("add --existing, and select the cluster with -b"));
        }
        let of_a_cluster = [
            ("--bootstrap", !globals.bootstrap.is_empty()),
            ("--context", globals.context.is_some()),
            ("--tls", globals.tls.options().is_some()),
            ("--token-file or --user", globals.credentials.options().is_some()),
        ];
        if let Some((flag, _)) = of_a_cluster.iter().find(|(_, given)| *given) {
            let failure = Failure::usage(format!(
                "{flag} requires --existing: by default the demo starts its own brokers"
            ));
            return Err(failure.next_step("add --existing to use that cluster, or remove the flag"));
        }
        Ok(())
    }
}

async fn run_local(globals: &Globals, args: &Args) -> Result<ExitCode, Failure> {
    let work_dir = WorkDir::new(args.dir.as_deref(), "tidelog-demo-");
    let work_dir = work_dir.map_err(|err| failed(err.into()))?;
    let mut interrupt = Interrupt::listen()?;
    // On Ctrl-C, the scenario is dropped, which kills its brokers. The working directory is then
    // deleted if it is temporary.
    let result = interrupt.race(scenario::run_scenario(args, work_dir.path())).await;
    let report = match result {
        Some(Ok(report)) => report,
        Some(Err(err)) => return Err(failed(err).next_step(kept(work_dir))),
        None => return Err(Failure::new("interrupted before the audit")),
    };
    print(globals, &report);
    if report.holds { Ok(ExitCode::SUCCESS) } else { Err(audit_failed(work_dir, "")) }
}

#[expect(clippy::print_stdout, reason = "the report is the result of the command")]
fn print(globals: &Globals, report: &Report) {
    if globals.output().is_json() {
        println!("{}", report.to_json());
    } else {
        println!("{report}");
    }
}

/// Builds the error for a failed audit. It tells the user where the run's files are kept, followed
/// by the text in `more`.
fn audit_failed(work_dir: WorkDir, more: &str) -> Failure {
    let failure =
        Failure::new("the audit failed: the cluster violated a durability or ordering guarantee");
    failure.next_step(kept(work_dir) + more)
}

#[expect(clippy::print_stdout, reason = "the verdict is the result of the command")]
async fn run_read_back(
    globals: &Globals,
    args: &Args,
    dir: &std::path::Path,
) -> Result<ExitCode, Failure> {
    // Use only what the parent passed. A context does not apply to the demo's own brokers.
    let credentials =
        CredentialOptions::resolve(&globals.credentials, |name| std::env::var_os(name), None)?;
    let access =
        Access { tls: globals.tls.options(), login: Login::read(globals, credentials.as_ref())? };
    let verdict = verifier::read_back(&Target::find(globals)?.bootstrap, &access, args, dir)
        .await
        .map_err(failed)?;
    println!("{}", serde_json::to_string(&verdict).expect("a verdict serializes to JSON"));
    Ok(ExitCode::SUCCESS)
}

/// Keeps the working directory, and returns a message with its path.
fn kept(work_dir: WorkDir) -> String {
    format!(
        "broker data, broker logs and the lists of acked records are kept in {}",
        work_dir.keep().display()
    )
}

fn failed(err: Error) -> Failure {
    Failure::because("the demo did not finish", &err)
}
