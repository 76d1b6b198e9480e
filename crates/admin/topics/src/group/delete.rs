//! `tidelog group delete`.

use std::process::ExitCode;

use serde::Serialize;
use tidelog_terminal::connection::connect;
use tidelog_terminal::names::group_name;
use tidelog_terminal::{Failure, Globals, Page, confirm, plural, shell_word};
use tidelog_types::ErrorCode;

use super::args::DeleteArgs;

/// The JSON result of the command.
#[derive(Debug, Serialize)]
struct Deleted {
    group: String,
}

/// Deletes a group after confirmation.
pub(super) async fn run(globals: &Globals, args: &DeleteArgs) -> Result<ExitCode, Failure> {
    let group = group_name(&args.group)?;
    let admin = connect(globals).await?.admin();
    let info = admin.describe_group(group.as_str()).await?;
    if !info.members.is_empty() {
        // Brokers refuse to delete a group that has members, so fail before asking for
        // confirmation.
        let members = plural(info.members.len() as u64, "member");
        let word = shell_word(group.as_str());
        return Err(Failure::new(format!(
            "group {group} has {members} ({})",
            ErrorCode::NonEmptyGroup
        ))
        .next_step(format!(
            "stop the members first; to list them, run: tidelog group describe {word}"
        )));
    }
    let committed = info.partitions.iter().filter(|partition| partition.committed.is_some());
    let offsets = plural(committed.count() as u64, "partition");
    confirm(
        globals,
        &format!("this deletes group {group} and its committed offsets for {offsets}"),
    )?;
    admin.delete_group(group.as_str()).await?;
    let deleted = Deleted { group: group.to_string() };
    let page = |_| Page::new().sentence(format!("deleted group {group}"));
    globals.output().item("group.delete", &deleted, page)?;
    Ok(ExitCode::SUCCESS)
}
