//! `tidelog security`: creates a cluster's certificates and admin token, and shows its state.

mod admin_token;
mod authorization;
mod copy_keys;
mod init;
mod issue;
mod rotate;
mod status;

use std::path::Path;
use std::process::ExitCode;

use clap::Subcommand;
use serde::Serialize;
use tidelog_terminal::{Failure, Globals, Page, block_on, shell_word};

/// The longest lifetime of a certificate.
const DAYS_MAX: i64 = 36_500;

/// Create certificates and admin tokens, and show the cluster's security state.
#[derive(Debug, Subcommand)]
pub enum SecurityCommand {
    /// Create the certificates, admin token and broker configurations for a cluster that requires
    /// TLS and enforces ACLs
    Init(init::InitArgs),
    /// Add a broker or client, or renew its certificates
    Issue(issue::IssueArgs),
    /// Replace the CAs without downtime, in three steps
    RotateCa(rotate::RotateArgs),
    /// Copy one broker's keys and certificates out of a Kubernetes volume that holds all brokers'
    CopyKeys(copy_keys::CopyKeysArgs),
    /// Create an administrator's token, and print its hash for the brokers' configuration
    AdminToken(admin_token::AdminTokenArgs),
    /// Show each broker's TLS and authorization modes, and whether it is safe to move to the next mode
    Status(status::StatusArgs),
}

/// Runs a `security` subcommand.
pub fn run(globals: &Globals, command: SecurityCommand) -> Result<ExitCode, Failure> {
    match command {
        SecurityCommand::Init(args) => init::run(&args)?.print(globals, "security.init"),
        SecurityCommand::Issue(args) => issue::run(&args)?.print(globals, "security.issue"),
        SecurityCommand::RotateCa(args) => rotate::run(&args)?.print(globals, "security.rotate-ca"),
        SecurityCommand::CopyKeys(args) => block_on(copy_keys::run(globals, &args)),
        SecurityCommand::AdminToken(args) => admin_token::run(globals, &args),
        SecurityCommand::Status(args) => block_on(status::run(globals, &args)),
    }
}

/// The result of a command that writes certificates.
#[derive(Debug, Serialize)]
struct Written {
    /// The directory that holds the new files.
    dir: String,
    /// What was written and what the operator must do next, line by line.
    instructions: Vec<String>,
}

impl Written {
    fn new(dir: &Path, instructions: Vec<String>) -> Self {
        Self { dir: dir.display().to_string(), instructions }
    }

    fn print(&self, globals: &Globals, kind: &'static str) -> Result<ExitCode, Failure> {
        let page = || self.instructions.iter().fold(Page::new(), |page, line| page.sentence(line));
        globals.output().item(kind, self, |_| page())?;
        Ok(ExitCode::SUCCESS)
    }
}

fn quoted(path: &Path) -> String {
    shell_word(&path.to_string_lossy())
}

/// Returns the command that starts the broker whose files are in `dir`.
fn start_command(dir: &Path) -> String {
    format!("  tidelog server -c {}", quoted(&dir.join("tidelog.toml")))
}
