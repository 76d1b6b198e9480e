//! Reads a whole topic and the producers' ack files for an audit.

use std::path::Path;

use tidelog_client::{Client, Position, ReadRecord, Until};

use super::Error;
use super::order::{Orders, recognise};
use crate::audit::{Ledger, Read, file, fingerprint};

/// Reads every partition of `topic` from its first offset to its current end. Calls `seen` with the
/// number of records read so far.
///
/// # Errors
/// Fails if the topic cannot be read. Missing records are not an error here: the audit reports
/// them.
pub async fn read_all(
    client: &Client,
    topic: &str,
    mut seen: impl FnMut(u64),
) -> Result<Vec<Read>, Error> {
    let reader = client.reader().topic(topic, Position::Earliest).until(Until::End);
    let mut reader = reader.build().await?;
    let mut reads = Vec::new();
    while let Some(record) = reader.recv().await? {
        reads.push(reduce(&record));
        seen(reads.len() as u64);
    }
    Ok(reads)
}

/// Loads the ack files in `dir`, and returns them with the run's order generator.
///
/// # Errors
/// Fails if an ack file is missing, malformed or incomplete.
pub fn ledger_of(dir: &Path, producers: u32) -> Result<(Ledger, Orders), Error> {
    let mut ledger = Ledger::default();
    let mut seed = 0;
    for producer in 0..producers {
        let ack_file = file::read(dir, producer).map_err(Error::at("read the acks in", dir))?;
        seed = ack_file.seed;
        ledger.sent.push(ack_file.sent);
        ledger.acks.extend(ack_file.acks);
    }
    Ok((ledger, Orders::new(seed)))
}

/// Reduces a record to the id and fingerprints that the audit compares.
#[must_use]
pub fn reduce(record: &ReadRecord) -> Read {
    // The demo's records always have a key and a value, so treating null as empty is safe.
    let key = record.key.as_deref().unwrap_or_default();
    let value = record.value.as_deref().unwrap_or_default();
    Read {
        partition: record.partition,
        offset: record.offset,
        id: recognise(value),
        key: fingerprint(&[key]),
        hash: fingerprint(&[key, value]),
    }
}
