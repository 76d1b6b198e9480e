//! Checks a record that a client sends to a queue. Its headers are the client's claims, and may have
//! been copied from a delivery.

use prost::Message;
use tidelog_core::auth::Principal;
use tidelog_core::partition::headers::{
    header, number_header, remove_header, set_header, text_header,
};
use tidelog_core::{Error, Session, invalid, limits};
use tidelog_metadata::Machine;
use tidelog_proto::v1::Record;
use tidelog_types::{ErrorCode, Timestamp, queue};

use crate::{Queue, is_made_up};

/// Refuses a record that leaves no room in its topic's `max.message.bytes` for the headers that it
/// gets as a dead letter.
pub(crate) fn check_size(machine: &Machine, queue: &Queue, record: &Record) -> Result<(), Error> {
    let config = machine.topic_config(queue.topic);
    let allowed = config.map_or(usize::MAX, |config| config.batch_bytes_max as usize);
    let allowed = allowed.min(queue::RECORD_BYTES_MAX);
    let max = allowed.saturating_sub(queue::DEAD_LETTER_HEADER_BYTES).max(allowed / 2);
    let bytes = record.encoded_len();
    if bytes <= max {
        return Ok(());
    }
    let name = &queue.name;
    let message = format!("the record has {bytes} bytes, but queue {name} allows at most {max}");
    Err(Error::new(ErrorCode::MessageTooLarge, message))
}

/// Checks the headers that queues act on, and removes those that only a broker may set.
pub(crate) fn accept_headers(sender: &Session, record: &mut Record) -> Result<(), Error> {
    let now = sender.core.now();
    if delay_ms(record)?.is_some() {
        // The Rust client of 0.2.0 also sends a due time by its own clock.
        remove_header(record, queue::DELIVER_AT);
    }
    check(record, now)?;
    if header(record, queue::ID).is_some_and(|id| is_made_up(id)) {
        remove_header(record, queue::ID);
    }
    let claimed = text_header(record, queue::VERIFIED_USER).map(str::to_owned);
    remove_header(record, queue::VERIFIED_USER);
    if let Principal::User(user) = &sender.caller().principal
        && claimed.as_ref() == Some(user)
    {
        set_header(record, queue::VERIFIED_USER, user.clone());
    }
    Ok(())
}

fn delay_ms(record: &Record) -> Result<Option<u64>, Error> {
    if header(record, queue::DELAY).is_none() {
        return Ok(None);
    }
    let is_valid = |ms: &u64| u128::from(*ms) <= queue::DELAY_MAX.as_millis();
    number_header(record, queue::DELAY).filter(is_valid).map(Some).ok_or_else(|| {
        invalid(format!(
            "header {} must be a number of milliseconds, at most 30 days",
            queue::DELAY
        ))
    })
}

fn check(record: &Record, now: Timestamp) -> Result<(), Error> {
    let latest = now.0.saturating_add(queue::DELAY_MAX.as_millis() as i64);
    let is_set = |name| header(record, name).is_some();
    if is_set(queue::DELIVER_AT)
        && number_header::<i64>(record, queue::DELIVER_AT).is_none_or(|due| due > latest)
    {
        let name = queue::DELIVER_AT;
        return Err(invalid(format!(
            "header {name} must be a time in milliseconds, at most 30 days ahead"
        )));
    }
    if is_set(queue::TTL) && number_header::<u64>(record, queue::TTL).is_none() {
        return Err(invalid(format!("header {} must be a number of milliseconds", queue::TTL)));
    }
    if is_set(queue::PRIORITY) && number_header::<u8>(record, queue::PRIORITY).is_none() {
        return Err(invalid(format!("header {} must be a number from 0 to 255", queue::PRIORITY)));
    }
    if header(record, queue::ID).is_some_and(|id| id.len() > limits::RECORD_ID_BYTES_MAX) {
        return Err(invalid(format!(
            "header {} has more than {} bytes",
            queue::ID,
            limits::RECORD_ID_BYTES_MAX
        )));
    }
    Ok(())
}
