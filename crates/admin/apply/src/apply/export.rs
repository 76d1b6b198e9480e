//! `tidelog cluster export`: writes the files that `apply` reads.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::process::ExitCode;

use clap::Args;
use serde::Serialize;
use tidelog_client::admin::ConfigSource;
use tidelog_client::queue::QueueDefinition;
use tidelog_client::{Client, Error};
use tidelog_terminal::connection::{connect, describe_latest};
use tidelog_terminal::{Column, Failure, Globals, note_differences, warn};
use tidelog_types::{AUDIT_TOPIC, Tree, inventory};

use super::cluster::CALL_TOPICS_MAX;
use super::folder::Folder;
use super::{defaults, exchanges, queues, schemas, security};
use crate::route::spec::Routes;

/// Arguments of `cluster export`.
#[derive(Args, Debug)]
pub struct ExportArgs {
    /// Folder for the files, which must be new, empty or an earlier export
    dir: PathBuf,
}

#[derive(Serialize)]
struct TopicSpec {
    name: String,
    partitions: usize,
    replication_factor: u32,
    #[serde(skip_serializing_if = "toml::Table::is_empty")]
    configs: toml::Table,
}

#[derive(Serialize)]
struct Written {
    file: String,
    entries: usize,
}

/// The texts by their paths in the folder, and a summary of the TOML files.
#[derive(Default)]
struct Files {
    texts: BTreeMap<PathBuf, String>,
    written: Vec<Written>,
    /// What is left out, and why.
    gaps: Vec<String>,
}

const COLUMNS: &[Column] = &[Column::text("FILE"), Column::number("ENTRIES")];

/// Reads everything before it writes, so that a failed call leaves no partial export.
pub async fn export(globals: &Globals, args: &ExportArgs) -> Result<ExitCode, Failure> {
    let folder = Folder::open(&args.dir)?;
    let files = collect(&connect(globals).await?).await?;
    files.gaps.iter().for_each(|gap| warn(globals.color(), gap));
    folder.replace(globals, &files.texts, files.gaps.is_empty())?;
    note_differences(globals.color(), inventory::Path::ClusterExport);
    globals.output().table("cluster.export", &files.written, COLUMNS, |written| {
        vec![written.file.clone(), written.entries.to_string()]
    })?;
    Ok(ExitCode::SUCCESS)
}

async fn collect(client: &Client) -> Result<Files, Failure> {
    let mut files = Files::default();
    if let Some(defaults) = files.optional("the defaults", defaults::export(client).await)? {
        files.add("defaults.toml".to_owned(), "defaults", &defaults, 1)?;
    }
    let definitions = client.queue_definitions().await?;
    files.add_tables("topic", &topics(client, &definitions).await?)?;
    let exchanges = client.list_exchanges().await?;
    let routes = files.optional("the users of routes", routes(client).await)?.unwrap_or_default();
    files.add_tables("queue", &queues::export(&definitions, &routes))?;
    files.add_tables("exchange", &exchanges::export(&definitions, exchanges, &routes))?;
    let subjects = schemas::export(client, &mut files.texts).await?;
    files.add_tables("schema", &subjects)?;
    let (users, acls) =
        files.optional("users and ACLs", security::export(client).await)?.unwrap_or_default();
    let quotas =
        files.optional("quotas", security::export_quotas(client).await)?.unwrap_or_default();
    files.add_tables("user", &users)?;
    files.add_tables("acl", &acls)?;
    files.add_tables("quota", &quotas)?;
    Ok(files)
}

/// Leaves out the audit topic, and the topics of temporary queues.
async fn topics(client: &Client, definitions: &[QueueDefinition]) -> Result<Vec<TopicSpec>, Error> {
    let temporary =
        definitions.iter().filter(|queue| queue.owns_topic && queues::is_temporary(queue));
    let skipped =
        BTreeSet::from_items(temporary.map(|queue| queue.topic.as_str()).chain([AUDIT_TOPIC]));
    let names = client.admin().list_topics().await?.into_iter().map(|topic| topic.name);
    let mut specs = Vec::new();
    for names in Vec::from_iter(names.filter(|name| !skipped.contains(name.as_str())))
        .chunks(CALL_TOPICS_MAX)
    {
        for (name, topic) in describe_latest(client, names).await? {
            let topic = match topic {
                Err(Error::UnknownTopic { .. }) => continue,
                topic => topic?,
            };
            specs.push(TopicSpec {
                name: name.to_string(),
                partitions: topic.partitions.len(),
                replication_factor: topic.replication_factor(),
                configs: defaults::set_by(ConfigSource::Topic, topic.configs),
            });
        }
    }
    Ok(specs)
}

/// Without access control, an export does not say that a route has no user.
async fn routes(client: &Client) -> Result<Routes, Failure> {
    let mut routes = Routes::load(client).await?;
    if client.security().who_am_i().await?.authorization == "off" {
        routes.retain_with_user();
    }
    Ok(routes)
}

impl Files {
    /// Leaves out a part that the caller may not read.
    fn optional<T>(&mut self, what: &str, part: Result<T, Failure>) -> Result<Option<T>, Failure> {
        match part {
            Err(failure) if failure.is_denied() => {
                self.gaps.push(format!("the export leaves out {what}: {failure}"));
                Ok(None)
            }
            part => part.map(Some),
        }
    }

    fn add_tables(&mut self, kind: &str, tables: &[impl Serialize]) -> Result<(), Failure> {
        // A file that `apply` reads has at most 16 MiB.
        const TABLES_MAX: usize = 5_000;
        for (number, tables) in (1..).zip(tables.chunks(TABLES_MAX)) {
            let file = if number == 1 {
                format!("{kind}s.toml")
            } else {
                format!("{kind}s-{number}.toml")
            };
            self.add(file, kind, &tables, tables.len())?;
        }
        Ok(())
    }

    fn add(
        &mut self,
        file: String,
        key: &str,
        value: &impl Serialize,
        entries: usize,
    ) -> Result<(), Failure> {
        let text = toml::to_string(&BTreeMap::from([(key, value)]))
            .map_err(|error| Failure::because(format!("cannot write {file}"), &error))?;
        self.texts.insert(PathBuf::from(&file), text);
        self.written.push(Written { file, entries });
        Ok(())
    }
}
