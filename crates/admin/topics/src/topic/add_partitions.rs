//! `tidelog topic add-partitions`.

use std::process::ExitCode;

use serde::Serialize;
use tidelog_client::Client;
use tidelog_terminal::connection::readers::groups_of;
use tidelog_terminal::connection::{connect, partition_count};
use tidelog_terminal::key_hash::KeySample;
use tidelog_terminal::{Failure, Globals, Page, confirm, or_dash, plural};

use super::args::AddPartitionsArgs;

/// The output of `topic add-partitions`.
#[derive(Debug, Serialize)]
struct Added {
    topic: String,
    partitions: u32,
    added: u32,
}

/// What more partitions would do.
#[derive(Debug, Serialize)]
struct Preview {
    #[serde(flatten)]
    added: Added,
    sampled_keys: u64,
    /// The hashes that place all those keys where they are.
    hashes: Vec<&'static str>,
    moved_percent: Option<f64>,
    groups: Vec<String>,
    is_compacted: bool,
}

/// Adds partitions, after warning that keys may map to different partitions.
pub async fn run(globals: &Globals, args: &AddPartitionsArgs) -> Result<ExitCode, Failure> {
    let client = connect(globals).await?;
    if args.dry_run {
        return preview(globals, &client, args).await.map(|()| ExitCode::SUCCESS);
    }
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

async fn preview(
    globals: &Globals,
    client: &Client,
    args: &AddPartitionsArgs,
) -> Result<(), Failure> {
    client.admin().check_partitions(&args.topic, args.total).await?;
    let topic = client.admin().describe_topic(&args.topic).await?;
    let sample = KeySample::of(client, &topic).await?;
    let hashes = if sample.count() == 0 { Vec::new() } else { sample.matching() };
    let preview = Preview {
        added: Added {
            topic: args.topic.to_string(),
            partitions: args.total,
            added: args.total.saturating_sub(topic.partitions.len() as u32),
        },
        sampled_keys: sample.count(),
        moved_percent: hashes
            .first()
            .map(|hash| 100.0 * sample.moving(*hash, args.total) as f64 / sample.count() as f64),
        hashes: hashes.iter().map(|hash| hash.name()).collect(),
        groups: groups_of(client, &args.topic)
            .await?
            .into_iter()
            .map(|group| group.group.to_string())
            .collect(),
        is_compacted: topic
            .config("cleanup.policy")
            .is_some_and(|policy| policy.contains("compact")),
    };
    globals.output().item("topic.add-partitions", &preview, |_| preview.page())?;
    Ok(())
}

impl Preview {
    fn page(&self) -> Page {
        let Added { topic, partitions, added } = &self.added;
        let or_none = |text: String| if text.is_empty() { "none".to_owned() } else { text };
        let mut page = Page::new().properties([
            ("sampled keys", self.sampled_keys.to_string()),
            ("matching hash", or_none(self.hashes.join(" or "))),
            ("keys that move", or_dash(self.moved_percent.map(|share| format!("{share:.1} %")))),
            ("groups", or_none(self.groups.join(", "))),
        ]);
        if self.sampled_keys > 0 && *added > 0 {
            page = page.sentence(format!("a moved key's new records can be read before its old ones: to keep the order, use `tidelog topic copy {topic} NEW --partitions {partitions}`"));
            if self.is_compacted {
                page = page.verdict(false, "the topic is compacted, so a moved key's old value stays for ever: its tombstone goes to another partition");
            }
        }
        page.verdict(true, format!("this would add {} to {topic}", plural(*added, "partition")))
    }
}
