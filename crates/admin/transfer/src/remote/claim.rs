//! `tidelog remote claim`.

use std::process::ExitCode;

use serde_json::json;
use tidelog_client::remote::Remote;
use tidelog_terminal::progress::bar;
use tidelog_terminal::{Failure, Globals, Outcomes, Page, confirm};

use super::{at_leader, partitions};

pub(super) async fn run(globals: &Globals, remote: &Remote) -> Result<ExitCode, Failure> {
    confirm(
        globals,
        "this replaces the backup with what these disks have, and loses all uploads that they do not know",
    )?;
    let claimed = remote.overrule_store().await?;
    let mut topics = remote.status(&[]).await?.topics;
    topics.retain(|topic| !topic.is_restoring());
    let progress = bar("claiming", partitions(&topics).count() as u64);
    let mut outcomes = Outcomes::default();
    for (name, status) in partitions(&topics) {
        outcomes.record(at_leader(&name, status, remote.overrule(&name)).await);
        progress.inc(1);
    }
    progress.finish_and_clear();
    outcomes.record(remote.flush_backup().await.map_err(Failure::from));
    let code = outcomes.finish()?;
    globals.output().item("remote.claim", &json!({"claimed": claimed}), |_| {
        Page::new().verdict(
            true,
            "the backup continues from these disks: run `tidelog remote check --repair`",
        )
    })?;
    Ok(code)
}
