//! Generates record values, optionally stamped with an id that identifies the record.

use std::sync::Arc;

use bytes::Bytes;
use rand::{Rng, RngExt};

/// The number of distinct random record values to generate. With only a few, a batch would repeat
/// them and so become compressible.
const PAYLOADS: usize = 64;

/// The total size of the pool of distinct text values. It is much larger than a batch, so that no
/// batch contains the same value twice.
const TEXT_BYTES: usize = 16 << 20;

/// A pool of pregenerated values that is cheap to clone.
#[derive(Clone, Debug)]
pub(super) struct Payloads(Arc<[Bytes]>);

impl Payloads {
    /// Generates random values of the given size.
    pub(super) fn random(bytes: u32) -> Self {
        let mut random = rand::rng();
        let mut payload = || {
            let mut payload = vec![0; bytes as usize];
            random.fill_bytes(&mut payload);
            payload.into()
        };
        Self((0..PAYLOADS).map(|_| payload()).collect())
    }

    /// Generates text values of the given size. They consist of JSON with fixed field names and
    /// random numbers, so they compress about as well as real JSON events.
    pub(super) fn text(bytes: u32) -> Self {
        let (bytes, mut random) = (bytes as usize, rand::rng());
        let mut payload = || {
            let mut text = Vec::with_capacity(bytes);
            while text.len() < bytes {
                let (order, cents) = (random.random::<u32>(), random.random::<u16>());
                let event =
                    format!(r#"{{"order":{order},"status":"paid","amount_cents":{cents}}},"#);
                text.extend_from_slice(event.as_bytes());
            }
            text.truncate(bytes);
            text.into()
        };
        // Make the number of values odd. Records cycle through both the values and the partitions.
        // If both counts were even, each partition would only ever get some of the values.
        let count = (TEXT_BYTES / bytes.max(100)).max(PAYLOADS) | 1;
        Self((0..count).map(|_| payload()).collect())
    }

    /// Returns the value for the record with sequence number `number`, cycling through the pool.
    pub(super) fn of(&self, number: u64) -> Bytes {
        self.0[number as usize % self.0.len()].clone()
    }
}

/// Identifies a record. It is stored at the start of the value:
///
/// ```text
/// run u64 · client u32 · number u64, little endian
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Stamp {
    /// The random id of the run.
    pub(super) run: u64,
    /// The client's number within the run, starting at zero.
    pub(super) client: u32,
    /// The record's sequence number within its client, starting at zero.
    pub(super) number: u64,
}

impl Stamp {
    /// The size of the encoded record id, and so the minimum size of a value that carries one.
    pub(super) const BYTES: u32 = 20;

    /// Returns a value from `payloads` whose first bytes are replaced by this record id.
    pub(super) fn on(&self, payloads: &Payloads) -> Bytes {
        let payload = payloads.of(self.number);
        let rest = &payload[Self::BYTES as usize..];
        let Self { run, client, number } = self;
        let mut value = Vec::with_capacity(payload.len());
        value.extend_from_slice(&run.to_le_bytes());
        value.extend_from_slice(&client.to_le_bytes());
        value.extend_from_slice(&number.to_le_bytes());
        value.extend_from_slice(rest);
        value.into()
    }

    /// Parses the record id at the start of a value. Any value that is long enough parses, so
    /// callers must check that `run` is the id of their own run.
    pub(super) fn read(value: &[u8]) -> Option<Self> {
        let (run, rest) = value.split_first_chunk()?;
        let (client, rest) = rest.split_first_chunk()?;
        let (number, _) = rest.split_first_chunk()?;
        Some(Self {
            run: u64::from_le_bytes(*run),
            client: u32::from_le_bytes(*client),
            number: u64::from_le_bytes(*number),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stamps_are_read_as_written_and_keep_the_size() {
        let stamp = Stamp { run: u64::MAX - 3, client: 7, number: 1 << 40 };
        for bytes in [Stamp::BYTES, 1024] {
            let value = stamp.on(&Payloads::random(bytes));
            assert_eq!((value.len(), Stamp::read(&value)), (bytes as usize, Some(stamp)));
        }
        assert_eq!(Stamp::read(&[0; Stamp::BYTES as usize - 1]), None);
    }

    #[test]
    fn payloads_differ_and_repeat_cyclically() {
        let payloads = Payloads::random(16);
        assert_eq!(payloads.of(3), payloads.of(3 + PAYLOADS as u64));
        assert_ne!(payloads.of(3), payloads.of(4));
    }
}
