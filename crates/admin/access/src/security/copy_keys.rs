//! `tidelog security copy-keys`: gives a broker only its own files from a volume that holds all.

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use tidelog_terminal::certificates::copy_own_files;
use tidelog_terminal::{Failure, Globals, Interrupt, warn};
use tokio::time::sleep;

use super::{Written, quoted};

/// How often `--watch` compares the files.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Arguments of `security copy-keys`.
#[derive(Args, Debug)]
#[command(after_help = "It copies broker-ID.server.pem, .server.key, .broker.pem and .broker.key \
    without their prefix. It also copies clients-ca.pem and brokers-ca.pem, which may have the \
    prefix too. The Helm chart runs it in a sidecar.")]
pub struct CopyKeysArgs {
    /// Directory with the files of all brokers, such as the mounted Secret tidelog-brokers
    from: PathBuf,
    /// Directory for this broker's files
    to: PathBuf,
    /// ID of the broker
    #[arg(long, value_name = "ID", env = "TIDELOG_BROKER_ID")]
    broker: u32,
    /// Keep running: wait for missing files, and copy them again when they change
    #[arg(long)]
    watch: bool,
}

pub(super) async fn run(globals: &Globals, args: &CopyKeysArgs) -> Result<ExitCode, Failure> {
    if !args.watch {
        copy_own_files(&args.from, &args.to, args.broker)?;
        return print(globals, args);
    }
    let mut interrupt = Interrupt::listen()?;
    let mut warned = None;
    loop {
        match copy_own_files(&args.from, &args.to, args.broker) {
            Ok(has_changed) => {
                warned = None;
                if has_changed {
                    let _success = print(globals, args)?;
                }
            }
            // The broker keeps the files that it has.
            Err(failure) => {
                let message = failure.to_string();
                if warned.as_ref() != Some(&message) {
                    warn(globals.color(), &message);
                }
                warned = Some(message);
            }
        }
        if interrupt.race(sleep(POLL_INTERVAL)).await.is_none() {
            return Ok(ExitCode::SUCCESS);
        }
    }
}

fn print(globals: &Globals, args: &CopyKeysArgs) -> Result<ExitCode, Failure> {
    let line = format!("{} has the current files of broker {}", quoted(&args.to), args.broker);
    Written::new(&args.to, vec![line]).print(globals, "security.copy-keys")
}
