//! Runs the audit in a separate process, which shares no state with the producers.

use std::path::Path;
use std::process::{Command, Stdio};

use tidelog_client::Client;
use tidelog_terminal::connection::Access;
use tidelog_terminal::progress::Step;
use tidelog_terminal::{Login, TlsOptions, credentials, tls};

use super::read_back::{ledger_of, read_all};
use super::{Args, Error, TOPIC};
use crate::audit::Verdict;

/// Runs this binary again to read the topic and compare it with the acks in `dir`.
pub(super) async fn run_verifier(
    args: &Args,
    binary: &Path,
    bootstrap: &[String],
    access: &Access,
    topic: &str,
    dir: &Path,
) -> Result<Verdict, Error> {
    let mut command = Command::new(binary);
    for name in tls::VARIABLES.into_iter().chain(credentials::VARIABLES) {
        command.env_remove(name);
    }
    command
        .args(["demo", "--bootstrap", &bootstrap.join(",")])
        .args(access.tls.iter().flat_map(TlsOptions::arguments))
        .envs(access.login.iter().flat_map(Login::variables))
        .args(["--topic", topic])
        .args(["--records", &args.records.to_string()])
        .args(["--producers", &args.producers.to_string()])
        .arg("--read-back")
        .arg(dir)
        .stdin(Stdio::null())
        .stderr(Stdio::inherit());
    let ended = tokio::task::spawn_blocking(move || command.output());
    let output = ended.await.expect("a wait for a process does not panic");
    let output = output.map_err(Error::at("run", binary))?;
    if !output.status.success() {
        return Err(Error::ReadBack(output.status));
    }
    serde_json::from_slice(&output.stdout).map_err(Error::Verdict)
}

/// The entry point of the verification process: reads the topic and audits it against the acks.
pub(super) async fn read_back(
    bootstrap: &[String],
    access: &Access,
    args: &Args,
    dir: &Path,
) -> Result<Verdict, Error> {
    let client =
        access.configure(Client::builder(bootstrap)).client_id("demo-read-back").connect().await?;
    let mut step = Step::new("reading", args.records);
    let seen = |count| step.reach(count);
    let (mut ledger, orders) = ledger_of(dir, args.producers)?;
    let topic = args.topic.as_ref().map_or(TOPIC, |topic| topic.as_str());
    ledger.reads = read_all(&client, topic, seen).await?;
    step.end(ledger.reads.len() as u64);
    Ok(ledger.check(|id| orders.expected(id)))
}
