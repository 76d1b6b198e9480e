//! `tidelog topic add-partitions`.

use std::process::ExitCode;

use serde::Serialize;

use super::args::AddPartitionsArgs;
use crate::connection::{connect, partition_count};
use crate::terminal::{Failure, Globals, Page, confirm, plural};

/// The output of `topic add-partitions`.
#[derive(Debug, Serialize)]
struct Added {
    topic: String,
    partitions: u32,
    added: u32,
}

/// Adds partitions, after warning that keys may map to different partitions.
pub(super) async fn run(globals: &Globals, args: &AddPartitionsArgs) -> Result<ExitCode, Failure> {
    let client = connect(globals).await?;
    let before = partition_count(&client, &args.topic).await?;
    if args.total > before {
        let more = plural(u64::from(args.total - before), "partition");
        let effect = "so existing keys may map to different partitions";
        confirm(globals, &format!("this adds {more} to {} permanently, {effect}", args.topic))?;
    }
    client.admin().create_partitions(&args.topic, args.total).await?;
    let added = Added {
        topic: args.topic.to_string(),
        partitions: args.total,
        added: args.total.saturating_sub(before),
    };
    let sentence = format!("{} has {}", args.topic, plural(u64::from(args.total), "partition"));
    globals
        .output()
        .item("topic.add-partitions", &added, |_| Page::new().verdict(true, sentence))?;
    Ok(ExitCode::SUCCESS)
}
