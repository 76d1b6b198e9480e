//! `tidelog server`: runs one broker until it receives a signal.

use std::io::{self, Write};
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use clap::{Args, ValueEnum};
use futures_util::future::{FutureExt, LocalBoxFuture};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tidelog_broker::config::{LogConfig, LogFormat, MemoryFit};
use tidelog_broker::{Broker, Config, Environment, LogFilter, StartError, logging};
use tidelog_lab::local;
use tidelog_terminal::{Failure, Globals, Interrupt, parse_duration, runtime, with_sources};
use tracing::{error, info, warn};

use crate::configuration::{load, variables};
use crate::{doctor, version};

/// Arguments of `tidelog server`.
#[derive(Args, Debug)]
pub(crate) struct ServerArgs {
    /// Configuration file; every key can also be set with a TIDELOG_* environment variable
    #[arg(short, long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Validate the configuration and its certificates, and exit
    #[arg(long)]
    check: bool,
    /// Print the effective configuration and exit
    #[arg(long)]
    print_config: bool,
    /// Format of the log on stderr
    #[arg(long, value_name = "FORMAT")]
    log_format: Option<LogFormatArg>,
    /// Log filter, such as info or info,tidelog_raft=debug
    #[arg(long, value_name = "FILTER")]
    log_level: Option<String>,
    /// Number of worker threads; the default is 2 with up to 4 cores, and half the cores otherwise
    #[arg(long, value_name = "N")]
    worker_threads: Option<usize>,
    /// Time limit for a graceful shutdown, which first transfers partition leadership
    #[arg(long, value_name = "DURATION", value_parser = parse_duration, default_value = "10s")]
    stop_timeout: Duration,
    /// Exit when stdin closes
    #[arg(long, hide = true)]
    exit_with_parent: bool,
}

/// How log lines are written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum LogFormatArg {
    /// Human-readable text
    Text,
    /// One JSON object per line
    Json,
}

/// How long the process waits for blocking tasks after the broker has stopped.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(2);

/// The soft limit on open files to request if the system rejects the hard limit. macOS reports an
/// unlimited hard limit, but may reject a soft limit above this value, its `OPEN_MAX`.
const MACOS_OPEN_MAX: u64 = 10_240;

/// Every broker that is configured by variables has one of these.
const MEMBERSHIP: [&str; 2] = ["TIDELOG_INITIAL_BROKERS", "TIDELOG_SEEDS"];

/// Runs a broker, or only validates or prints its configuration.
pub(crate) fn run(globals: &Globals, args: &ServerArgs) -> Result<ExitCode, Failure> {
    let (config, fit) = args.load()?;
    if args.check {
        doctor::check_certificates(globals, &config)?;
    }
    if !args.starts_broker() {
        let shown = if args.print_config { config.print() } else { "configuration ok\n".into() };
        io::stdout().write_all(shown.as_bytes())?;
        return Ok(ExitCode::SUCCESS);
    }
    if args.exit_with_parent {
        local::parent_watch();
    }
    let log = config.log.clone();
    run_process(&log, args.log_level.as_deref(), args.worker_threads, fit, |filter| {
        serve(config, filter, args.stop_timeout).boxed_local()
    })
}

/// Prepares this process for a broker, and runs the future that `serve` returns.
pub(crate) fn run_process<'a>(
    log: &LogConfig,
    log_level: Option<&str>,
    worker_threads: Option<usize>,
    memory_fit: Option<MemoryFit>,
    serve: impl FnOnce(Arc<dyn LogFilter>) -> LocalBoxFuture<'a, Result<ExitCode, Failure>>,
) -> Result<ExitCode, Failure> {
    let (filter, _last_lines) = logging::install(log).map_err(Failure::new)?;
    if let Some(level) = log_level {
        filter.set(level).map_err(Failure::usage)?;
    }
    for unknown in crate::ignored_variables() {
        let did_you_mean = unknown.suggestion.as_deref();
        warn!(variable = unknown.name, did_you_mean, "ignoring unknown environment variable");
    }
    if let Some(fit) = memory_fit {
        log_memory_fit(fit);
    }
    raise_open_file_limit();
    let runtime = runtime::server(worker_threads)?;
    let ended = runtime.block_on(serve(filter));
    // Let pending disk writes finish, but don't wait for a DNS lookup that may hang forever.
    runtime.shutdown_timeout(SHUTDOWN_TIMEOUT);
    ended
}

fn log_memory_fit(MemoryFit { limit, bound, lowered, .. }: MemoryFit) {
    if !lowered.is_empty() {
        let budgets = Vec::from_iter(lowered.iter().map(|(key, value)| format!("{key}={value}")));
        info!(%limit, budgets = budgets.join(" "), "lowered the default budgets to fit the memory limit");
    }
    if bound > limit {
        warn!(
            %limit,
            %bound,
            "the broker can exceed its memory limit under full load, and would then be killed: see \
             docs/limits.md#memory"
        );
    }
}

/// Raises the soft limit on open files to the hard limit. Systems often set the soft limit to only
/// 1,024, because `select()` cannot handle more file descriptors.
fn raise_open_file_limit() {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let raise = |current| setrlimit(Resource::Nofile, Rlimit { current, maximum });
    let raised = raise(maximum).or_else(|err| match current {
        Some(current) if current < MACOS_OPEN_MAX => raise(Some(MACOS_OPEN_MAX)),
        _ => Err(err),
    });
    if let Err(err) = raised {
        warn!(%err, "cannot raise the open file limit");
    }
}

impl ServerArgs {
    /// Whether the command runs a broker, rather than only checking its configuration.
    pub(crate) const fn starts_broker(&self) -> bool {
        !self.check && !self.print_config
    }

    /// Loads the configuration. Flags override the environment, which overrides the file.
    fn load(&self) -> Result<(Config, Option<MemoryFit>), Failure> {
        let (mut config, fit) = load(self.config.as_deref())
            .map_err(|error| self.with_hint(Failure::usage(with_sources(&error))))?;
        match self.log_format {
            Some(LogFormatArg::Text) => config.log.format = LogFormat::Text,
            Some(LogFormatArg::Json) => config.log.format = LogFormat::Json,
            None => {}
        }
        Ok((config, fit))
    }

    fn with_hint(&self, failure: Failure) -> Failure {
        match self.config {
            Some(_) => failure,
            // This is all that the container image does without arguments.
            None if !variables().any(|(name, _)| MEMBERSHIP.contains(&name.as_str())) => failure
                .next_step(
                    "pass a configuration file with -c FILE, or set TIDELOG_* variables (see \
                     docs/config.md); for a single test broker, run `tidelog standalone`, or pass \
                     the arguments `standalone --insecure` to the container image",
                ),
            None => failure.next_step(
                "pass a configuration file with -c FILE, or set the key's environment variable \
                 (see docs/config.md)",
            ),
        }
    }
}

async fn serve(
    config: Config,
    filter: Arc<dyn LogFilter>,
    stop_timeout: Duration,
) -> Result<ExitCode, Failure> {
    let mut interrupt = Interrupt::listen()?;
    let environment = environment(&config, filter)?;
    // A broker without a configured ID blocks here until the cluster assigns one.
    let started = interrupt.race(Broker::builder(config, environment).start()).await;
    let Some(started) = started else { return Ok(ExitCode::SUCCESS) };
    let broker = started.map_err(|error| start_failure(&error))?;
    supervise(broker, &mut interrupt, stop_timeout).await
}

pub(crate) fn environment(
    config: &Config,
    filter: Arc<dyn LogFilter>,
) -> Result<Environment, Failure> {
    let mut environment = Environment::system(config)
        .map_err(|error| Failure::because("cannot start the broker's threads", &error))?;
    environment.log_filter = Some(filter);
    environment.software = tidelog_broker::software(version::commit());
    Ok(environment)
}

/// Waits until the broker fails, or stops it on a signal.
pub(crate) async fn supervise(
    broker: Broker,
    interrupt: &mut Interrupt,
    stop_timeout: Duration,
) -> Result<ExitCode, Failure> {
    if let Some(failure) = interrupt.race(failure_of(&broker)).await {
        return Err(failure);
    }
    broker.stop(stop_timeout).await;
    Ok(ExitCode::SUCCESS)
}

/// Waits until the broker stops by itself, and logs why. Cancel safe.
pub(crate) async fn failure_of(broker: &Broker) -> Failure {
    let failure = match broker.wait().await {
        Ok(()) => Failure::new("the broker stopped unexpectedly"),
        Err(error) => Failure::because("the broker failed", &error),
    };
    error!(err = %failure, "broker terminated");
    failure
}

pub(crate) fn start_failure(error: &StartError) -> Failure {
    let failure = Failure::because("cannot start the broker", error);
    match error {
        StartError::Bind { .. } => failure.next_step(
            "stop the process that uses the address, or change the listener's bind address",
        ),
        StartError::Locked(_) => failure.next_step("stop that process, or choose another data_dir"),
        StartError::DataDir { .. } => {
            failure.next_step("make the directory writable, or choose another data_dir")
        }
        _ => failure,
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        args: ServerArgs,
    }

    fn load(words: &[&str]) -> Result<Config, String> {
        let line = Line::parse_from(["server"].iter().chain(words));
        line.args.load().map(|(config, _)| config).map_err(|failure| failure.to_string())
    }

    #[test]
    fn flags_beat_the_file() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("node.toml");
        let text = "broker_id = 1\ndata_dir = \"d\"\ninitial_brokers = [\"1@127.0.0.1:7171\"]\n";
        std::fs::write(&file, text).unwrap();
        let file = file.to_str().unwrap();
        assert_eq!(load(&["-c", file]).unwrap().log.format, LogFormat::Text);
        let config = load(&["-c", file, "--log-format", "json"]).unwrap();
        assert_eq!(config.log.format, LogFormat::Json);
    }

    #[test]
    fn a_missing_or_invalid_configuration_gives_a_one_line_error() {
        let error = load(&["-c", "/nowhere/x.toml"]).unwrap_err();
        assert!(error.starts_with("/nowhere/x.toml: ") && !error.contains('\n'), "{error}");
        let error = load(&[]).unwrap_err();
        assert!(error.contains("data_dir") && error.contains("-c FILE, or set"), "{error}");
        assert!(error.contains("run `tidelog standalone`"), "{error}");
    }
}
