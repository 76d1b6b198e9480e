//! `tidelog cluster config`: shows and changes the cluster settings.

use std::process::ExitCode;

use clap::Args;
use serde::Serialize;
use tidelog_client::admin::ClusterSetting;
use tidelog_terminal::connection::connect;
use tidelog_terminal::{Column, Failure, Globals};

/// Arguments of `cluster config`.
#[derive(Args, Debug)]
pub struct ConfigArgs {
    /// Change a setting, such as replicas.rebuild_after=30m; repeatable
    #[arg(long, value_name = "KEY=VALUE", value_parser = key_value)]
    set: Vec<(String, String)>,
    /// Reset a setting to its default; repeatable
    #[arg(long, value_name = "KEY")]
    delete: Vec<String>,
    /// Show the settings as they would be, and change nothing
    #[arg(long)]
    dry_run: bool,
}

const COLUMNS: &[Column] = &[Column::text("KEY"), Column::text("VALUE"), Column::text("SOURCE")];

#[derive(Debug, Serialize)]
struct Setting {
    key: String,
    value: String,
    source: String,
}

/// Runs `cluster config`.
pub async fn run(globals: &Globals, args: &ConfigArgs) -> Result<ExitCode, Failure> {
    let admin = connect(globals).await?.admin();
    let set = args.set.iter().map(|(key, value)| (key.clone(), Some(value.clone())));
    let changes = Vec::from_iter(set.chain(args.delete.iter().map(|key| (key.clone(), None))));
    let settings = match (changes.is_empty(), args.dry_run) {
        (true, _) => admin.cluster_settings().await?,
        (false, true) => admin.check_cluster_settings(changes).await?,
        (false, false) => admin.alter_cluster_settings(changes).await?,
    };
    let view = |ClusterSetting { name, value, source, .. }| Setting { key: name, value, source };
    let settings = Vec::from_iter(settings.into_iter().map(view));
    globals.output().table(
        "cluster.config",
        &settings,
        COLUMNS,
        |Setting { key, value, source }| vec![key.clone(), value.clone(), source.clone()],
    )?;
    Ok(ExitCode::SUCCESS)
}

fn key_value(text: &str) -> Result<(String, String), String> {
    let (key, value) = text.split_once('=').ok_or_else(|| format!("{text:?} is not KEY=VALUE"))?;
    Ok((key.trim().to_owned(), value.trim().to_owned()))
}
