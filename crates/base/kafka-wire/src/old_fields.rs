//! The fields whose type differs in the oldest version of an API.

use crate::decoder::{DecodeError, Decoder};
use crate::encoder::Encoder;
use crate::wire::Wire;

/// The `config_source` of a built-in default.
const DEFAULT_CONFIG: i8 = 5;
const UNKNOWN_SOURCE: i8 = -1;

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
