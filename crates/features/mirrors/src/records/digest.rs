//! Reduces records to hashes, to compare the two clusters' records whatever their batching.

use std::hash::{DefaultHasher, Hash, Hasher};

use tidelog_core::limits::DECOMPRESSED_BYTES_MAX;
use tidelog_core::partition::{decode, invalid_batch};
use tidelog_core::{Core, Error};
use tidelog_types::Offset;
use tidelog_types::batch::{self, BatchError, Record, SharedBatch};

/// A record's offset, and a hash of its timestamp, key, value and headers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Digest {
    pub(crate) offset: Offset,
    pub(super) hash: u64,
    /// A hash of the key alone.
    pub(crate) key: u64,
    pub(crate) is_tombstone: bool,
}

/// Returns the digests of all records in `batches`, in order.
pub(crate) async fn digests(core: &Core, batches: Vec<SharedBatch>) -> Result<Vec<Digest>, Error> {
    decode(core, batches, digest_all).await?.map_err(invalid_batch)
}

fn digest_all(batches: Vec<SharedBatch>) -> Result<Vec<Digest>, BatchError> {
    let mut all = Vec::new();
    for batch in batches {
        for record in batch::records(&batch.into_bytes(), DECOMPRESSED_BYTES_MAX)? {
            let Record { offset, timestamp, key, value, headers } = record?;
            let mut hasher = DefaultHasher::new();
            key.hash(&mut hasher);
            let key = hasher.finish();
            (timestamp.0, &value).hash(&mut hasher);
            headers.into_iter().for_each(|header| (header.name, header.value).hash(&mut hasher));
            all.push(Digest { offset, hash: hasher.finish(), key, is_tombstone: value.is_none() });
        }
    }
    Ok(all)
}
