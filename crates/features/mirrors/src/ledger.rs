//! Changes a mirror's [`Ledger`] in the metadata.

use tidelog_core::cluster::{Cluster, rejected};
use tidelog_core::{Error, limits};
use tidelog_metadata::{Command, Ledger, MirrorChange, Section};
use tokio::time::Instant;

/// The size at which a command takes no more entries.
const COMMAND_BYTES: usize = 512 << 10;

/// Keys with their new values. `None` removes an entry.
pub(crate) type Entries = Vec<(String, Option<String>)>;

/// Stores those of `entries` that differ.
pub(crate) async fn record(
    cluster: &Cluster,
    name: &str,
    section: Section,
    mut entries: Entries,
) -> Result<(), Error> {
    let ledger = cluster.machine().ledger(name);
    entries.retain(|(key, value)| ledger.get(section, key) != value.as_deref());
    while !entries.is_empty() {
        let mut bytes = 0;
        let last = entries.iter().position(|(key, value)| {
            bytes += key.len() + value.as_ref().map_or(0, String::len);
            bytes >= COMMAND_BYTES
        });
        let part = entries.drain(..last.map_or(entries.len(), |last| last + 1)).collect();
        Box::pin(change(cluster, name, MirrorChange::Record(section, part))).await?;
    }
    Ok(())
}

/// Entries that add `keys`.
pub(crate) fn added(keys: impl IntoIterator<Item = String>) -> Entries {
    keys.into_iter().map(|key| (key, Some(String::new()))).collect()
}

/// Entries that remove the keys of a section for which `is_gone` holds.
pub(crate) fn removed(
    ledger: &Ledger,
    section: Section,
    is_gone: impl Fn(&str) -> bool,
) -> Entries {
    ledger
        .section(section)
        .filter(|(key, _)| is_gone(key))
        .map(|(key, _)| (key.to_owned(), None))
        .collect()
}

pub(crate) fn to_json(value: &impl serde::Serialize) -> String {
    serde_json::to_string(value).expect("all keys are text or numbers")
}

pub(crate) async fn change(
    cluster: &Cluster,
    name: &str,
    change: MirrorChange,
) -> Result<(), Error> {
    propose(cluster, &Command::ChangeMirror { name: name.to_owned(), change }).await
}

/// Previews a command first, because the metadata log stores rejected commands too.
pub(crate) async fn propose(cluster: &Cluster, command: &Command) -> Result<(), Error> {
    cluster.machine().permits(command).map_err(rejected)?;
    cluster
        .machine()
        .dry_run(command, cluster.node.now())
        .map_err(|rejection| cluster.rejected(rejection))?;
    cluster.propose(command, Instant::now() + limits::ADMIN_TIMEOUT_DEFAULT).await.map(drop)
}
