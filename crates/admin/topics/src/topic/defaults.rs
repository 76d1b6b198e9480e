//! `tidelog topic defaults`: the configs that topics inherit from the cluster.

use std::process::ExitCode;

use tidelog_client::Client;
use tidelog_client::preview::ChangeSet;
use tidelog_terminal::config_value::warn_if_ignored;
use tidelog_terminal::connection::{Risks, connect};
use tidelog_terminal::{Failure, Globals, Page, confirm, plural};

use super::args::ConfigChanges;
use super::load::describe_all;
use super::view::{ConfigView, TopicView, config_table};

/// A config and its new value. `None` restores the built-in default.
type Change = (String, Option<String>);

/// Makes the requested changes, if any, and shows all defaults.
pub async fn run(globals: &Globals, args: &ConfigChanges) -> Result<ExitCode, Failure> {
    let client = connect(globals).await?;
    let changes = args.to_vec();
    if !changes.is_empty() {
        client.admin().check_topic_defaults(changes.clone()).await?;
        Risks::of(&client, ChangeSet::default().defaults(changes.clone())).await?.warn(globals);
        warn_if_ignored(globals.color(), args.set.iter().map(|(key, _)| key));
    }
    let defaults = if changes.is_empty() || args.dry_run {
        client.admin().topic_defaults().await?
    } else {
        confirm_for_existing_topics(globals, &client, &changes).await?;
        client.admin().alter_topic_defaults(changes).await?
    };
    let configs: Vec<ConfigView> = defaults.into_iter().map(ConfigView::from).collect();
    globals.output().items("topic.defaults", &configs, |_| config_table(Page::new(), &configs))?;
    Ok(ExitCode::SUCCESS)
}

/// Asks for confirmation if the new defaults affect existing topics. For example, a shorter default
/// retention deletes records in every topic that inherits it.
async fn confirm_for_existing_topics(
    globals: &Globals,
    client: &Client,
    changes: &[Change],
) -> Result<(), Failure> {
    let topics = describe_all(client).await?;
    let describe = |change: &Change| {
        let affected = topics.iter().filter(|topic| is_affected(topic, change)).count();
        let (key, value) = (&change.0, change.1.as_deref().unwrap_or("the built-in default"));
        let topics = plural(affected as u64, "existing topic");
        (affected > 0).then(|| format!("{key} to {value} for {topics}"))
    };
    let effects: Vec<String> = changes.iter().filter_map(describe).collect();
    if effects.is_empty() {
        return Ok(());
    }
    confirm(globals, &format!("this changes {}", effects.join(", ")))
}

fn is_affected(topic: &TopicView, (key, value): &Change) -> bool {
    topic.configs.iter().filter(|config| config.key == *key).any(|config| match value {
        Some(value) => config.source != "topic" && config.value != *value,
        None => config.source == "cluster",
    })
}
