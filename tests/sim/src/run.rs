//! The command line.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, Write};
use std::num::NonZeroUsize;
use std::panic;
use std::path::PathBuf;
use std::process::ExitCode;
use std::thread;
use std::time::Duration;

use clap::{ArgGroup, Parser};
use rand::SeedableRng;
use rand::rngs::StdRng;

use tidelog_types::canary::{Canary, plant};

use crate::application;
use crate::canaries;
use crate::healing;
use crate::history::{Shared, Violation};
use crate::logs;
use crate::plan::Plan;
use crate::range::{self, Seeds};
use crate::report;
use crate::simulation::{self, Verdict};
use crate::trace::{Detail, Trace};
use crate::workloads;

/// Run a deterministic cluster simulation from a seed
#[derive(Debug, Parser)]
#[command(group = ArgGroup::new("focus").conflicts_with_all(["canaries", "report"]))]
struct Arguments {
    #[command(flatten)]
    what: What,
    /// Simulated seconds of load; the last third has no faults
    #[arg(long, value_name = "N", default_value_t = 60)]
    seconds: u64,
    /// Disable faults
    #[arg(long)]
    calm: bool,
    /// Replace the seed's Kafka clients with gRPC clients
    #[arg(long, requires = "seed")]
    no_kafka: bool,
    /// Give every seed a queue, in place of its groups, transactions and other optional workloads
    #[arg(long, group = "focus")]
    only_queues: bool,
    /// Like --only-queues, for conditional appends and reads by key
    #[arg(long, group = "focus")]
    only_keys: bool,
    /// Like --only-queues, for a queue whose topic also has transactions, retention and more
    #[arg(long, group = "focus")]
    only_combined: bool,
    /// Like --only-queues, for a second cluster with a mirror, a failover and a failback
    #[arg(long, group = "focus")]
    only_mirror: bool,
    /// Like --only-queues, for tiered topics on a faulty object store, and a restore of the cluster
    #[arg(long, group = "focus")]
    only_tiering: bool,
    /// Like --only-queues, for compacted topics, some with transactions, tiering or a replaced broker
    #[arg(long, group = "focus", conflicts_with = "calm")]
    only_compaction: bool,
    /// Run the Rust client under a difficult application and network, on healthy brokers
    #[arg(long, group = "focus", conflicts_with = "calm")]
    only_application: bool,
    /// Run the balancer with 3 to 12 brokers, finite disks, uneven racks and a growing topic
    #[arg(long, group = "focus", conflicts_with = "calm")]
    only_balancer: bool,
    /// Like --only-queues, for Kafka producers that a partition evicts, or whose topic is recreated
    #[arg(long, group = "focus")]
    only_forgotten: bool,
    /// Corrupt an acked last write on one broker, while the only other broker that has it is down
    #[arg(long, group = "focus", conflicts_with = "calm")]
    only_torn: bool,
    /// Inject faults that never end, and check that the cluster heals and reports the truth
    #[arg(long, group = "focus", conflicts_with = "calm")]
    only_healing: bool,
    /// Wipe a disk in every seed, and replace that broker under further faults
    #[arg(long, group = "focus", conflicts_with = "calm")]
    replace: bool,
    /// Fail unless each workload and scenario occurs in a seed that is not void
    #[arg(long, requires = "seeds", conflicts_with = "focus")]
    every_workload: bool,
    /// Print the plan only on a violation, and omit network and disk operations from the trace
    #[arg(long, conflicts_with = "seeds")]
    brief: bool,
    /// Inject this bug
    #[arg(long, value_name = "BUG", value_parser = canaries::parse, conflicts_with = "canaries")]
    canary: Option<Canary>,
    /// Write the trace to this file
    #[arg(long, value_name = "FILE", conflicts_with = "seeds")]
    trace: Option<PathBuf>,
    /// Number of seeds to run in parallel [default: the number of cores]
    #[arg(long, value_name = "N", conflicts_with = "seed")]
    jobs: Option<NonZeroUsize>,
}

/// What to run.
#[derive(Clone, Copy, Debug, clap::Args)]
#[group(required = true, multiple = false)]
struct What {
    /// Run this seed
    #[arg(long, value_name = "N")]
    seed: Option<u64>,
    /// Run the seeds from A up to, but not including, B
    #[arg(long, value_name = "A..B")]
    seeds: Option<Seeds>,
    /// Inject each known bug in turn and report which seed catches it
    #[arg(long)]
    canaries: bool,
    /// Run the seeds from A up to, but not including, B and all other reliability checks, then
    /// write docs/reliability.md; checks that already passed for this code are skipped
    #[arg(long, value_name = "A..B")]
    report: Option<Seeds>,
}

/// The exit code of a void (inconclusive) seed.
pub(crate) const VOID: u8 = 3;

/// Parses the arguments and runs the selected mode.
pub(crate) fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let cores = || thread::available_parallelism().map_or(1, NonZeroUsize::get);
    let jobs = arguments.jobs.map_or_else(cores, NonZeroUsize::get);
    let What { seed, seeds, report, canaries } = arguments.what;
    if !cfg!(tidelog_faults) && (canaries || report.is_some() || arguments.canary.is_some()) {
        eprintln!("this build has no injected bugs: use `cargo run` in the folder tests/sim");
        return ExitCode::from(2);
    }
    match (seed, seeds, report) {
        (Some(seed), _, _) => run_seed(seed, &arguments),
        (None, Some(seeds), _) => run_range(seeds, &arguments, jobs),
        (None, None, Some(seeds)) => report::run(seeds, arguments.seconds, jobs),
        (None, None, None) => canaries::run(arguments.seconds, jobs),
    }
}

fn run_range(seeds: Seeds, arguments: &Arguments, jobs: usize) -> ExitCode {
    let flag = arguments.only_queues.then_some("--only-queues");
    let flag = flag.or(arguments.only_keys.then_some("--only-keys"));
    let flag = flag.or(arguments.only_combined.then_some("--only-combined"));
    let flag = flag.or(arguments.only_mirror.then_some("--only-mirror"));
    let flag = flag.or(arguments.only_tiering.then_some("--only-tiering"));
    let flag = flag.or(arguments.only_compaction.then_some("--only-compaction"));
    let flag = flag.or(arguments.only_application.then_some("--only-application"));
    let flag = flag.or(arguments.only_balancer.then_some("--only-balancer"));
    let flag = flag.or(arguments.only_forgotten.then_some("--only-forgotten"));
    let flag = flag.or(arguments.only_torn.then_some("--only-torn"));
    let flag = flag.or(arguments.only_healing.then_some("--only-healing"));
    let flag = flag.or(arguments.replace.then_some("--replace"));
    let outcome = range::run(seeds, arguments.seconds, flag, jobs);
    outcome.tell();
    let missing = workloads::missing(&outcome.figures());
    if arguments.every_workload && !missing.is_empty() {
        eprintln!("no seed of {seeds} had these workloads: {}", missing.join(", "));
        return ExitCode::FAILURE;
    }
    if outcome.holds() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn run_seed(seed: u64, arguments: &Arguments) -> ExitCode {
    arguments.canary.into_iter().for_each(plant);
    // Hashers, Tokio's scheduler, openraft's election timeouts and other dependencies all get their
    // entropy from the operating system. Replace that source with the seed.
    mad_turmoil::rand::set_rng(StdRng::seed_from_u64(seed));
    let trace = Trace::new(if arguments.brief { Detail::Events } else { Detail::Operations });
    logs::write_to(&trace);
    let mut plan = Plan::new(seed, Duration::from_secs(arguments.seconds), arguments.calm);
    plan.kafka.take_if(|_| arguments.no_kafka);
    if arguments.only_queues {
        plan.focus_on_queues();
    } else if arguments.only_keys {
        plan.focus_on_keys();
    } else if arguments.only_combined {
        plan.focus_on_combined();
    } else if arguments.only_mirror {
        plan.focus_on_mirror();
    } else if arguments.only_tiering {
        plan.focus_on_tiering();
    } else if arguments.only_compaction {
        plan.focus_on_compaction();
    } else if arguments.only_application {
        plan.focus_on_application();
    } else if arguments.only_balancer {
        plan.focus_on_balancer();
    } else if arguments.only_forgotten {
        plan.focus_on_forgotten_producers();
    } else if arguments.only_torn {
        plan.focus_on_torn_tails();
    } else if arguments.only_healing {
        plan.focus_on_healing();
    } else if arguments.replace {
        plan.add_replacement();
    }
    let history = Shared::default();
    end_at_a_panic(seed, &plan, &history, &trace, arguments.trace.clone());
    let clocks = mad_turmoil::time::SimClocksGuard::init();
    let run = match (arguments.only_application, arguments.only_healing) {
        (true, _) => application::run,
        (_, true) => healing::run,
        _ => simulation::run,
    };
    let verdict = run(&plan, &trace, &history);
    drop(clocks);

    let text = trace.look(str::to_owned);
    let crc = crc32c::crc32c(text.as_bytes());
    if let Some(path) = &arguments.trace
        && let Err(err) = fs::write(path, &text)
    {
        eprintln!("trace {} cannot be written: {err}", path.display());
        return ExitCode::FAILURE;
    }
    let what = format!("trace of {} lines, crc32c {crc:08x}", text.lines().count());
    let Verdict { violations, report } = verdict;
    // Counters go to stdout for the parent process. Messages for people go to stderr.
    if let Err(err) = write!(io::stdout(), "{}", report.figures()) {
        eprintln!("the figures cannot be written: {err}");
        return ExitCode::FAILURE;
    }
    if violations.is_empty() {
        let void = report.void();
        let held = void.as_ref().map_or("held".to_owned(), |why| format!("void, {why}"));
        if !arguments.brief {
            eprintln!("plan {plan}");
        }
        eprintln!("seed {seed} {held}: {report}, {what}");
        if void.is_some() && !arguments.calm { ExitCode::from(VOID) } else { ExitCode::SUCCESS }
    } else {
        eprintln!("seed {seed} violated: {report}, {what}\nplan {plan}");
        tell(seed, &violations);
        ExitCode::FAILURE
    }
}

/// Prints the first violation of each invariant and the number of further ones.
fn tell(seed: u64, violations: &[Violation]) {
    let mut more: BTreeMap<&str, usize> = BTreeMap::new();
    for Violation { invariant, .. } in violations {
        *more.entry(invariant).or_default() += 1;
    }
    for Violation { invariant, what } in violations {
        match more.remove(invariant) {
            Some(1) => eprintln!("seed {seed} violated {invariant}: {what}"),
            Some(all) => {
                eprintln!("seed {seed} violated {invariant}: {what}, and {} more", all - 1);
            }
            None => {}
        }
    }
}

/// Installs a panic hook that reports the run's state and exits. A panic is a violation, and
/// unwinding through the simulation would panic again.
fn end_at_a_panic(
    seed: u64,
    plan: &Plan,
    history: &Shared,
    trace: &Trace,
    trace_to: Option<PathBuf>,
) {
    let (plan, history, trace) = (plan.to_string(), history.clone(), trace.clone());
    let usual = panic::take_hook();
    panic::set_hook(Box::new(move |info| {
        usual(info);
        // The panicking code may hold the locks, so don't block on them.
        let written = trace_to.as_ref().zip(trace.try_text()).map(|(to, text)| fs::write(to, text));
        if let Some(Err(err)) = written {
            eprintln!("the trace cannot be written: {err}");
        }
        eprintln!("seed {seed} violated: it panicked\nplan {plan}");
        tell(seed, &history.try_violations().unwrap_or_default());
        eprintln!("seed {seed} violated nothing_panics: {info}");
        std::process::exit(1);
    }));
}
