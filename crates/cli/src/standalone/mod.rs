//! `tidelog standalone`: one broker with every protocol, for an application's tests.
//!
//! It is the broker of `tidelog server` with other defaults. `settings` derives its configuration
//! from the flags and the environment, and `data_dir` keeps it away from a real cluster's data.
//!
//! Tests wait for a broker in many ways: for a line of output, a health check or an open port. So
//! the `gate` holds back every connection until the broker is ready and the cluster files are
//! applied. The files go through a private listener on the loopback address, because the advertised
//! addresses may work only from outside a container.

mod addresses;
mod advertise;
mod args;
mod data_dir;
mod gate;
mod settings;

use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use tidelog_admin_apply::apply::StartupFiles;
use tidelog_broker::config::AuthorizationMode;
use tidelog_broker::{Broker, LogFilter, StartError};
use tidelog_client::Client;
use tidelog_terminal::{Failure, Globals, Interrupt, warn};
use tidelog_types::CollectTree;
use tokio::time::{Instant, sleep};

use self::advertise::Advertised;
use self::gate::Gate;
use self::settings::Standalone;
use crate::{configuration, server};
pub(crate) use args::StandaloneArgs;

/// How long the broker may take to become ready, which includes opening the data of an earlier run.
const READY_TIMEOUT: Duration = Duration::from_secs(120);
const READY_POLL_INTERVAL: Duration = Duration::from_millis(5);
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// Runs the broker until it receives a signal.
pub(crate) fn run(globals: &Globals, args: &StandaloneArgs) -> Result<ExitCode, Failure> {
    if let Some(flag) = globals.cluster_flags().split_whitespace().next() {
        return Err(Failure::usage(format!("{flag} configures a client, not a standalone broker"))
            .next_step("use --bind and TIDELOG_* variables (see docs/config.md)"));
    }
    let files = (!args.apply.is_empty()).then(|| StartupFiles::read(&args.apply)).transpose()?;
    let mut advertised = Advertised::new(args.advertise.clone());
    if let Some(path) = &args.advertise_file {
        advertised.wait_for_file(path)?;
    }
    let variables = configuration::variables().collect_tree();
    let (standalone, _dir) = Standalone::configure(args, &advertised, variables)?;
    if let Some(problem) = advertised.unreachable_host(&standalone.settings) {
        warn(globals.color(), &problem);
    }
    let log = standalone.settings.log.clone();
    server::run_process(&log, None, None, standalone.memory_fit.clone(), |filter| {
        serve(globals, standalone, files, filter).boxed_local()
    })
}

async fn serve(
    globals: &Globals,
    standalone: Standalone,
    files: Option<StartupFiles>,
    filter: Arc<dyn LogFilter>,
) -> Result<ExitCode, Failure> {
    let mut interrupt = Interrupt::listen()?;
    let Standalone { settings, addresses, setup, .. } = standalone;
    let gate = Gate::new(setup.as_ref().map(|setup| setup.address.clone()));
    let mut environment = server::environment(&settings, filter)?;
    environment.network = Arc::new(gate.clone());
    let broker = Broker::builder(settings.clone(), environment).start().await;
    let broker = broker.map_err(|error| start_failure(&error))?;
    let prepare = async {
        until_ready(async || broker.not_ready()).await?;
        if let Some((files, setup)) = files.zip(setup) {
            // Suggested commands name the cluster by this address.
            let mut globals = globals.clone();
            globals.bootstrap = vec![addresses.client.clone()];
            let is_secured = settings.security.authorization != AuthorizationMode::Off;
            let files = if is_secured { files } else { files.without_access_control(&globals) };
            let client = setup.connect(&globals).await?;
            files.apply(&globals, &client).await?;
            until_ready(async || offline_partitions(&client).await).await?;
        }
        data_dir::check_free_space(&settings)?;
        gate.open();
        addresses.print(globals)
    };
    let prepared = tokio::select! {
        prepared = interrupt.race(prepare) => prepared.unwrap_or(Ok(())),
        failure = server::failure_of(&broker) => return Err(failure),
    };
    if let Err(failure) = prepared {
        broker.stop(STOP_TIMEOUT).await;
        return Err(failure);
    }
    server::supervise(broker, &mut interrupt, STOP_TIMEOUT).await
}

/// Polls until `obstacle` no longer returns a reason to wait.
async fn until_ready(obstacle: impl AsyncFn() -> Option<String>) -> Result<(), Failure> {
    let deadline = Instant::now() + READY_TIMEOUT;
    while let Some(reason) = obstacle().await {
        if Instant::now() >= deadline {
            let seconds = READY_TIMEOUT.as_secs();
            return Err(Failure::new(format!(
                "the broker is not ready after {seconds} s: {reason}"
            )));
        }
        sleep(READY_POLL_INTERVAL).await;
    }
    Ok(())
}

/// A new partition has no leader at first, which a test that reads the metadata would notice.
async fn offline_partitions(client: &Client) -> Option<String> {
    match client.admin().health().await {
        Ok(health) => (!health.leaderless.is_empty()).then_some(health.summary),
        Err(error) => Some(error.to_string()),
    }
}

fn start_failure(error: &StartError) -> Failure {
    match error {
        StartError::Bind { .. } => Failure::because("cannot start the broker", error)
            .next_step("stop the process that uses the port, check --bind, or pass --free-ports"),
        StartError::Locked(_) => Failure::because("cannot start the broker", error)
            .next_step("stop that process, or choose another --dir"),
        _ => server::start_failure(error),
    }
}
