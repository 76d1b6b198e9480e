//! `tidelog queue config`.

use clap::Args;
use serde::Serialize;
use tidelog_client::Client;
use tidelog_client::preview::ChangeSet;
use tidelog_client::queue::QueueChange;
use tidelog_terminal::connection::Risks;
use tidelog_terminal::{Column, Failure, Globals};

use super::Target;

/// Arguments of `queue config`.
#[derive(Args, Debug)]
pub struct ConfigArgs {
    #[command(flatten)]
    target: Target,
    /// Change a setting, such as lease=2m or ttl=none; repeatable
    #[arg(long, value_name = "NAME=VALUE", value_parser = setting)]
    set: Vec<(String, String)>,
    /// Show the result without changing the queue
    #[arg(long)]
    dry_run: bool,
}

#[derive(Debug, Serialize)]
struct Setting {
    name: String,
    value: String,
}

const COLUMNS: &[Column] = &[Column::text("SETTING"), Column::text("VALUE")];

pub(super) async fn run(
    globals: &Globals,
    client: &Client,
    args: ConfigArgs,
) -> Result<(), Failure> {
    let queue = args.target.open(client);
    let has_changes = !args.set.is_empty();
    let change = QueueChange::new(args.set);
    let mut settings = queue.configure(change.clone().validate_only(true)).await?.after.settings;
    if has_changes {
        let risks = Risks::of(client, ChangeSet::default().queue(&queue, change.clone())).await?;
        risks.warn(globals);
        if !args.dry_run {
            risks.confirm(globals)?;
            settings = queue.configure(change).await?.after.settings;
        }
    }
    let settings =
        Vec::from_iter(settings.into_iter().map(|(name, value)| Setting { name, value }));
    Ok(globals.output().table("queue.config", &settings, COLUMNS, |setting| {
        vec![setting.name.clone(), setting.value.clone()]
    })?)
}

/// Also accepts the names of the flags of `queue create`, such as `delivery-limit`.
fn setting(text: &str) -> Result<(String, String), &'static str> {
    let (name, value) = text.split_once('=').ok_or("expected NAME=VALUE")?;
    let name = if name.contains('.') { name.to_owned() } else { name.replace('-', "_") };
    Ok((name, value.to_owned()))
}
