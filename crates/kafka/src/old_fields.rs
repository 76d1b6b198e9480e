//! The fields that only the oldest version of an API has.
//!
//! Programs construct the released message structs, so those cannot get these fields. Each layout
//! here reads and writes one of them together with a field that the struct does have.

use crate::decoder::{DecodeError, Decoder};
use crate::encoder::Encoder;
use crate::wire::Wire;

/// The `config_source` of a built-in default.
const DEFAULT_CONFIG: i8 = 5;
const UNKNOWN_SOURCE: i8 = -1;

/// A committed offset. In version 1 of `OffsetCommit`, a commit timestamp follows. It chose when
/// the offset expires, and is dropped like the `retention_time_ms` that replaced it.
pub(crate) struct CommittedOffset;

impl CommittedOffset {
    pub(crate) fn read(from: &mut Decoder) -> Result<i64, DecodeError> {
        let offset = i64::read(from)?;
        if from.version == 1 {
            i64::read(from)?;
        }
        Ok(offset)
    }

    pub(crate) fn write(offset: &i64, to: &mut Encoder) {
        offset.write(to);
        if to.version == 1 {
            (-1_i64).write(to);
        }
    }
}

/// The timestamp to look up. In version 0 of `ListOffsets`, the number of wanted offsets follows.
/// It is dropped, because a response has at most one.
pub(crate) struct WantedTimestamp;

impl WantedTimestamp {
    pub(crate) fn read(from: &mut Decoder) -> Result<i64, DecodeError> {
        let timestamp = i64::read(from)?;
        if from.version == 0 {
            i32::read(from)?;
        }
        Ok(timestamp)
    }

    pub(crate) fn write(timestamp: &i64, to: &mut Encoder) {
        timestamp.write(to);
        if to.version == 0 {
            1_i32.write(to);
        }
    }
}

/// The offset that was found, or -1. Version 0 of `ListOffsets` has a list of offsets instead.
pub(crate) struct ListedOffset;

impl ListedOffset {
    pub(crate) fn read(from: &mut Decoder) -> Result<i64, DecodeError> {
        match from.version {
            0 => Ok(Vec::<i64>::read(from)?.first().copied().unwrap_or(-1)),
            _ => i64::read(from),
        }
    }

    pub(crate) fn write(offset: &i64, to: &mut Encoder) {
        match to.version {
            0 => Vec::from_iter((*offset >= 0).then_some(*offset)).write(to),
            _ => offset.write(to),
        }
    }
}

/// Where a config was set. Version 0 of `DescribeConfigs` only says whether it is a default.
pub(crate) struct ConfigSource;

impl ConfigSource {
    pub(crate) fn read(from: &mut Decoder) -> Result<i8, DecodeError> {
        match from.version {
            0 => Ok(if bool::read(from)? { DEFAULT_CONFIG } else { UNKNOWN_SOURCE }),
            _ => i8::read(from),
        }
    }

    pub(crate) fn write(source: &i8, to: &mut Encoder) {
        match to.version {
            0 => (*source == DEFAULT_CONFIG).write(to),
            _ => source.write(to),
        }
    }
}
