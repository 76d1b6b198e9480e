//! `tidelog topic config`.

use std::process::ExitCode;

use serde::Serialize;
use tidelog_client::Client;
use tidelog_client::preview::ChangeSet;
use tidelog_terminal::config_value::warn_if_ignored;
use tidelog_terminal::connection::{Risks, connect, describe_latest};
use tidelog_terminal::{Column, Failure, Globals, Outcomes, Page, confirm};
use tidelog_types::TopicName;

use super::args::ConfigArgs;
use super::load::{describe, views};
use super::selector::{resolve, single, summarize};
use super::view::{ConfigView, config_table};

const COLUMNS: &[Column] =
    &[Column::text("TOPIC"), Column::text("KEY"), Column::text("VALUE"), Column::text("SOURCE")];

/// A config of one of several topics.
#[derive(Debug, Serialize)]
struct Row {
    topic: String,
    #[serde(flatten)]
    config: ConfigView,
}

/// Applies the requested changes, if any, and shows the resulting configuration. Each topic changes
/// atomically, and none changes unless all accept the changes.
pub async fn run(globals: &Globals, args: &ConfigArgs) -> Result<ExitCode, Failure> {
    let client = connect(globals).await?;
    let topics = resolve(&client, &args.topics, false).await?;
    let keys = Vec::from_iter(args.changes.to_vec().into_iter().map(|(key, _)| key));
    let mut outcomes = Outcomes::default();
    let mut described = if keys.is_empty() {
        describe(&client, &topics).await?
    } else {
        change(globals, &client, args, &topics, &mut outcomes).await?;
        // The broker that responds may not have applied the change yet.
        views(describe_latest(&client, &topics).await?)
    };
    if single(&args.topics).is_some() {
        let configs = described.remove(0).1?.configs;
        globals
            .output()
            .items("topic.config", &configs, |_| config_table(Page::new(), &configs))?;
        return Ok(ExitCode::SUCCESS);
    }
    let mut rows = Vec::new();
    for topic in described.into_iter().filter_map(|(_, topic)| outcomes.record(topic)) {
        let configs =
            topic.configs.into_iter().filter(|it| keys.is_empty() || keys.contains(&it.key));
        rows.extend(configs.map(|config| Row { topic: topic.name.clone(), config }));
    }
    globals.output().table("topic.configs", &rows, COLUMNS, |Row { topic, config }| {
        vec![topic.clone(), config.key.clone(), config.value.clone(), config.source.to_owned()]
    })?;
    outcomes.finish()
}

async fn change(
    globals: &Globals,
    client: &Client,
    args: &ConfigArgs,
    topics: &[TopicName],
    outcomes: &mut Outcomes,
) -> Result<(), Failure> {
    let (changes, mut all) = (args.changes.to_vec(), ChangeSet::default());
    for topic in topics {
        client.admin().check_configs(topic, changes.clone()).await?;
        all.topic(topic, changes.clone());
    }
    let risks = Risks::of(client, &all).await?;
    risks.warn(globals);
    match single(&args.topics) {
        _ if args.changes.dry_run => {}
        Some(topic) => {
            risks.confirm(globals)?;
            client.admin().alter_configs(topic, changes).await?;
        }
        None => {
            let keys = Vec::from_iter(changes.iter().map(|(key, _)| key.as_str())).join(", ");
            confirm(globals, &format!("this changes {keys} for {}", summarize(topics)))?;
            for topic in topics {
                outcomes.record(client.admin().alter_configs(topic, changes.clone()).await);
            }
        }
    }
    warn_if_ignored(globals.color(), args.changes.set.iter().map(|(key, _)| key));
    Ok(())
}
