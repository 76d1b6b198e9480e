//! `tidelog doctor`: checks whether a broker can run on this machine.
//!
//! Each module inspects one part of the machine, and a pure `judge` function turns the result into
//! a [`Finding`](finding::Finding), which is one line of the report. The checks leave no files
//! behind and do not disturb a running broker. The lock and the ports that this broker holds do not
//! fail a check, so an operator can check an edited configuration before a restart.

mod addresses;
mod certificates;
mod clock;
mod data_dir;
mod disk;
mod file_system;
mod finding;
mod listeners;
mod peers;
mod remote;
mod resources;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::Args;
use tidelog_broker::Config;
use tidelog_terminal::{Exit, Failure, Globals, block_on, warn};
use tidelog_types::BrokerId;

use crate::configuration;
use finding::{Finding, Level, page};

const KIND: &str = "doctor";
const CONFIGURATION: &str = "configuration";

/// Arguments of `tidelog doctor`.
#[derive(Args, Debug)]
pub(crate) struct DoctorArgs {
    /// Broker configuration file. Each key can also be set with a TIDELOG_… environment variable
    #[arg(short, long, value_name = "FILE")]
    config: Option<PathBuf>,
}

/// Runs all checks and prints the findings.
pub(crate) fn run(globals: &Globals, args: &DoctorArgs) -> Result<ExitCode, Failure> {
    let findings = match configuration::load(args.config.as_deref()) {
        Ok((config, _)) => block_on(async { Ok(inspect(&config).await) })?,
        Err(error) => {
            let advice = match args.config {
                Some(_) => "see docs/config.md for the valid keys; the other checks were skipped",
                None => "pass a configuration file with -c FILE; the other checks were skipped",
            };
            vec![Finding::fail(CONFIGURATION, error.to_string(), advice)]
        }
    };
    globals.output().items(KIND, &findings, |_| page(&findings))?;
    let failed = findings.iter().any(|finding| finding.level == Level::Fail);
    Ok(if failed { Exit::Unhealthy.into() } else { ExitCode::SUCCESS })
}

/// Checks only the certificates. Prints the warnings, and returns the failures.
pub(crate) fn check_certificates(globals: &Globals, config: &Config) -> Result<(), Failure> {
    let mut failures = Vec::new();
    for Finding { level, seen, advice, .. } in certificates::inspect(config) {
        let advice = advice.unwrap_or_default();
        match level {
            Level::Fail => failures.push(Failure::usage(seen).next_step(advice)),
            Level::Warn => warn(globals.color(), &format!("{seen}; {advice}")),
            Level::Ok | Level::Note => {}
        }
    }
    failures.into_iter().reduce(Failure::and).map_or(Ok(()), Err)
}

/// Runs the checks in the order in which a starting broker would hit the problems.
async fn inspect(config: &Config) -> Vec<Finding> {
    let who = match config.broker_id {
        Some(id) => format!("valid for broker {id}"),
        None => "valid; the cluster will assign the broker id".to_owned(),
    };
    let mut findings = vec![Finding::ok(CONFIGURATION, who)];
    let (found, probe) = data_dir::inspect(&config.data_dir, config.broker_id.map(BrokerId));
    findings.extend(found);
    if let Some(probe) = &probe {
        findings.extend(file_system::inspect(probe.path(), config.storage.free_min.0));
        findings.push(disk::inspect(probe.file()));
    }
    let is_running = probe.is_some_and(|probe| probe.is_running);
    findings.extend(certificates::inspect(config));
    findings.extend(listeners::inspect(config, is_running));
    findings.extend(addresses::inspect(config).await);
    findings.push(peers::inspect(config).await);
    findings.extend(remote::inspect(config).await);
    findings.extend(resources::inspect(config));
    findings.extend(clock::inspect());
    findings
}
