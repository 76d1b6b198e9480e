//! `tidelog group`: inspects and deletes consumer groups, and resets their offsets.

mod args;
mod delete;
mod delete_offsets;
mod describe;
mod lag;
mod list;
pub(crate) mod seek;
mod view;

use std::process::ExitCode;

use tidelog_client::admin::GroupDescription;
use tidelog_terminal::{Failure, Globals, block_on};

pub use args::GroupCommand;
use lag::Lag;
pub use lag::PartitionLag;
pub use view::GroupView;

/// Returns a group's description, its lag per partition, and the errors from fetching that lag.
pub fn views(info: GroupDescription) -> (GroupView, Vec<PartitionLag>, Vec<Failure>) {
    let group = GroupView::from(&info);
    let Lag { partitions, errors, .. } = Lag::from(info);
    (group, partitions, errors)
}

/// Runs a `group` subcommand.
pub fn run(globals: &Globals, command: GroupCommand) -> Result<ExitCode, Failure> {
    match command {
        GroupCommand::List => block_on(list::run(globals)),
        GroupCommand::Describe(args) => block_on(describe::run(globals, &args)),
        GroupCommand::Seek(args) => block_on(seek::run(globals, &args)),
        GroupCommand::Delete(args) => block_on(delete::run(globals, &args)),
        GroupCommand::DeleteOffsets(args) => block_on(delete_offsets::run(globals, &args)),
    }
}
