//! Reads the body of a request, and bounds the memory that it takes once it is parsed.

use bytes::Bytes;
use hyper::StatusCode;
use hyper::body::Incoming;
use tidelog_core::limits::{SQS_CONTROL_BYTES_MAX, SQS_VALUES_MAX};
use tidelog_core::{Core, Error, Limit, Reservation};
use tidelog_types::ErrorCode;

use super::failure::Failure;
use crate::listener::http1;

/// The largest request with messages. JSON can take six bytes for one byte of a message.
const SEND_BYTES_MAX: usize = 8 << 20;

/// An upper bound on the memory of a parsed value, apart from its text.
const VALUE_BYTES: usize = 128;

/// Returns the body, and a reservation that also covers its parsed form.
pub(super) async fn read(
    core: &Core,
    memory: Reservation,
    incoming: &mut Incoming,
    has_messages: bool,
) -> Result<(Bytes, Reservation), Failure> {
    let bytes_max = if has_messages { SEND_BYTES_MAX } else { SQS_CONTROL_BYTES_MAX };
    let read = http1::read_body(core, incoming, bytes_max, memory);
    let (body, mut memory) = read.await.map_err(read_failure)?;
    let values = count_values(&body);
    if values > SQS_VALUES_MAX {
        return Err(Failure::invalid(format!(
            "the request has {values} JSON values, but at most {SQS_VALUES_MAX} are allowed"
        )));
    } else if !memory.grow(values * VALUE_BYTES) {
        return Err(core.limits().refuse(Limit::ReceiveBytes).into());
    }
    Ok((body, memory))
}

fn read_failure(error: Error) -> Failure {
    match error.error_code() {
        Ok(ErrorCode::MessageTooLarge) => {
            Failure { status: StatusCode::PAYLOAD_TOO_LARGE, ..Failure::invalid(error.message) }
        }
        Ok(ErrorCode::InvalidRequest) => Failure::invalid(error.message),
        _ => error.into(),
    }
}

/// An upper bound on the values in a JSON text. Every value but the first follows an opening
/// bracket or a comma.
fn count_values(json: &[u8]) -> usize {
    let (mut values, mut is_in_string, mut bytes) = (1, false, json.iter());
    while let Some(byte) = bytes.next() {
        match byte {
            b'"' => is_in_string = !is_in_string,
            b'\\' => _ = bytes.next(),
            b'[' | b'{' | b',' if !is_in_string => values += 1,
            _ => {}
        }
    }
    values
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn punctuation_in_a_string_is_not_a_value() {
        assert_eq!(count_values(br#"{"a":["1,2","[\",{\\"],"b":3}"#), 5);
    }
}
