//! The rules of transactions in the coordinator, in partitions and in consumer groups, and their
//! pinned encodings.

mod coordinator;
mod offsets;
mod partition;

use std::fmt::Debug;

use tidelog_state::DecodeError;
use tidelog_types::transaction::{Marker, ProducerIdentity, TransactionNumber, TransactionResult};
use tidelog_types::{LogIndex, LogPosition, ProducerEpoch, ProducerId, Term};

use crate::golden;

fn identity(id: i64, epoch: i16) -> ProducerIdentity {
    ProducerIdentity::new(ProducerId(id), ProducerEpoch(epoch))
}

fn marker(producer: ProducerIdentity, number: u32, result: TransactionResult) -> Marker {
    Marker::new(producer, Some(TransactionNumber::new(number)), result)
}

/// The position that follows `applied`, in term 1.
fn next_position(applied: Option<LogPosition>) -> LogPosition {
    LogPosition { term: Term(1), index: applied.map_or(LogIndex::ZERO, |it| it.index.next()) }
}

/// Compares the encodings of `values` with a golden file. Each must decode to the same value, and
/// none of its prefixes may decode.
fn pin<T: Debug + PartialEq>(
    file: &str,
    values: &[T],
    encode: fn(&T) -> Vec<u8>,
    decode: fn(&[u8]) -> Result<T, DecodeError>,
) {
    let dump = |value: &T| {
        let bytes = encode(value);
        assert_eq!(&decode(&bytes).unwrap(), value);
        assert!((0..bytes.len()).all(|end| decode(&bytes[..end]).is_err()), "{value:?}");
        golden::hex(&bytes)
    };
    let dumps: Vec<_> = values.iter().map(dump).collect();
    golden::check(&format!("bytes/{file}"), &dumps.join("\n"));
}
