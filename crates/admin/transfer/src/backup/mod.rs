//! `tidelog topic export` and `tidelog topic import`: back up a topic to a file and restore it.
//!
//! - `format` defines the file, and `writer` and `reader` produce and verify it.
//! - `export` copies a topic into a file, which `target` creates.
//! - `import` verifies the file (`source`, `contents`), creates the topic (`destination`), produces
//!   the records (`restore`) and commits the consumer groups' offsets (`groups`).
//! - `queues` holds both directions for the topic's queues, and `dead_letters` finds the topics that belong
//!   to them. `schemas` saves the schemas, and `subjects` registers them again.
//! - `copy` is `tidelog topic copy`, which writes and verifies a topic the same way, from another topic.
//! - `sums` computes per-partition checksums, both for a file and for a topic (`stored`).
//!
//! A partial backup is never used. An export gives the file its final name only after syncing it
//! and reading it back, and an import verifies the whole file before it writes anything.

mod args;
mod contents;
mod copy;
mod dead_letters;
mod destination;
mod export;
mod format;
mod groups;
mod import;
mod imported;
mod positions;
mod progress;
mod queues;
mod reader;
mod restore;
mod schemas;
mod source;
mod stored;
mod sums;
mod target;
mod writer;

use tidelog_client::Client;
use tidelog_terminal::Failure;
use tidelog_types::{FeatureLevel, Offset};

pub use args::{CopyArgs, ExportArgs, ImportArgs};
pub use copy::run as copy;
pub(crate) use copy::save_records;
pub use export::run as export;
pub use format::VERSION;
pub use import::run as import;
pub use reader::Damage;
use reader::{Item, Reader};
use writer::Writer;

/// The latest version of the format that the cluster's feature level allows.
async fn format_version(client: &Client) -> Result<u32, Failure> {
    Ok(match client.admin().cluster().await?.feature_level {
        level if level >= FeatureLevel::SAFE_DEFAULTS => VERSION,
        _ => 2,
    })
}

/// Parses a backup and serializes it again. Tests use this to check that a round trip loses no
/// records, offsets or metadata. Block boundaries may differ from the input.
///
/// # Errors
/// Fails if the backup is corrupt.
pub fn rewritten(input: &[u8]) -> Result<Vec<u8>, Damage> {
    let mut reader = Reader::open(input)?;
    let mut writer = Writer::begin(Vec::new(), reader.head())?;
    while let Some(item) = reader.next()? {
        match item {
            Item::Commit(commit) => writer.commit(&commit)?,
            Item::Record(record) => writer.record(&record)?,
        }
    }
    writer.schemas = reader.end().map(|end| end.schemas.clone()).unwrap_or_default();
    writer.subjects = reader.end().map(|end| end.subjects.clone()).unwrap_or_default();
    let ends = reader.end().into_iter().flat_map(|end| &end.partitions);
    let ends: Vec<Offset> = ends.map(|partition| Offset(partition.end)).collect();
    Ok(writer.finish(&ends)?.0)
}

#[cfg(test)]
mod tests;
