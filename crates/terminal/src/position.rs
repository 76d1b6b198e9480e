//! Converts the positions that users type.

use crate::{Failure, Zone};
use tidelog_client::Position;
use tidelog_text::positions::To;
use tidelog_types::{ErrorCode, Offset};

/// Converts `--to` to a position, rejecting negative offsets.
pub fn position(to: &To, zone: Zone) -> Result<Position, Failure> {
    Ok(match to {
        To::Start => Position::Earliest,
        To::End => Position::Latest,
        To::Offset(number) => Position::Offset(Offset::from_wire(*number).ok_or_else(|| {
            let code = ErrorCode::OffsetOutOfRange;
            Failure::usage(format!("offset {number} is negative ({code})"))
                .next_step("use --to start for the earliest offset")
        })?),
        To::Time(moment) => Position::Timestamp(zone.resolve(moment)?),
    })
}
