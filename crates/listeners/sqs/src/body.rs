//! Reads the parameters of a request, and bounds the memory that they take once they are parsed.

use bytes::Bytes;
use hyper::StatusCode;
use hyper::body::Incoming;
use hyper::http::request::Parts;
use tidelog_listener::limits::{SQS_CONTROL_BYTES_MAX, SQS_VALUES_MAX};
use tidelog_listener::{Core, Error, Limit, Reservation, Session, http1};
use tidelog_types::ErrorCode;

use crate::failure::Failure;
use crate::protocol::{Parameters, Protocol};
use crate::query;

/// The largest request with messages. JSON can take six bytes for one byte of a message.
const SEND_BYTES_MAX: usize = 8 << 20;

/// An upper bound on the memory of a parsed value, apart from its text.
const VALUE_BYTES: usize = 128;

/// Returns the action, its parameters, and a reservation that also covers their parsed form.
/// `action` is known beforehand only in the JSON protocol.
pub(crate) async fn read(
    core: &Core,
    session: &Session,
    head: &Parts,
    action: Option<&str>,
    incoming: &mut Incoming,
) -> Result<(String, Parameters, Reservation), Failure> {
    let sends = |action: &str| action.starts_with("SendMessage");
    let may_send = action.is_none_or(sends) && session.may_write_somewhere();
    let bytes_max = if may_send { SEND_BYTES_MAX } else { SQS_CONTROL_BYTES_MAX };
    let read = http1::read_body(core, incoming, bytes_max, core.receive_memory(session.account()));
    let (mut body, mut memory) = read.await.map_err(read_failure)?;
    if let Some(form) = head.uri.query().filter(|_| action.is_none() && body.is_empty()) {
        body = Bytes::copy_from_slice(form.as_bytes());
    }
    let values = Protocol::of(head).count_values(&body);
    if values > SQS_VALUES_MAX {
        return Err(Failure::invalid(format!(
            "the request has {values} values, but at most {SQS_VALUES_MAX} are allowed"
        )));
    } else if !memory.grow(values * VALUE_BYTES) {
        return Err(core.limits().refuse(Limit::ReceiveBytes).into());
    }
    if let Some(action) = action {
        return Ok((action.to_owned(), Parameters::Json(body), memory));
    }
    let (action, parameters) = query::parse(head.uri.path(), &body)?;
    if !sends(&action) && body.len() > SQS_CONTROL_BYTES_MAX {
        return Err(too_large(format!("the request has more than {SQS_CONTROL_BYTES_MAX} bytes")));
    }
    Ok((action, Parameters::Translated(parameters), memory))
}

fn read_failure(error: Error) -> Failure {
    match error.error_code() {
        Ok(ErrorCode::MessageTooLarge) => too_large(error.message),
        Ok(ErrorCode::InvalidRequest) => Failure::invalid(error.message),
        _ => error.into(),
    }
}

fn too_large(message: String) -> Failure {
    Failure { status: StatusCode::PAYLOAD_TOO_LARGE, ..Failure::invalid(message) }
}
