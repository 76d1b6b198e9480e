//! Validates a Protobuf payload.
//!
//! ```text
//! payload    count | index... | message    zigzag varints; a count of 0 means the indexes [0]
//! ```
//!
//! The first index picks a top-level message, and each further index a nested one. Unknown fields
//! pass, as Protobuf requires. A known field with the wrong wire type does not: most libraries
//! treat it as unknown, but then nearly any message would match any schema.

use super::model::{Field, Message, Model, Type};
use super::wire::{Value, next_field, unpack};
use crate::InvalidPayload;
use crate::limits::DEPTH_MAX;
use crate::reader::{Reader, utf8};

type Result<T = ()> = std::result::Result<T, InvalidPayload>;

pub(crate) fn validate(model: &Model, payload: &[u8]) -> Result {
    let (message, bytes) = split_indexes(model, payload)?;
    check_message(model, message, bytes, 1)
}

/// Returns the message type that the payload names, and the encoded message.
pub(super) fn split_indexes<'a>(
    model: &'a Model,
    payload: &'a [u8],
) -> Result<(&'a Message, &'a [u8])> {
    let mut input = Reader(payload);
    let count = input.zigzag()?;
    let mut message: Option<&Message> = None;
    for _ in 0..if count == 0 { 1 } else { count } {
        let index = if count == 0 { 0 } else { input.zigzag()? };
        let choices = message.map_or(&model.roots, |it| &it.nested);
        let id = usize::try_from(index).ok().and_then(|it| choices.get(it)).ok_or_else(|| {
            InvalidPayload::new(format!("the schema has no message with index {index}"))
        })?;
        message = Some(&model.messages[*id]);
    }
    let negative = || InvalidPayload::new("the number of message indexes is negative");
    Ok((message.ok_or_else(negative)?, input.0))
}

fn check_message(model: &Model, message: &Message, bytes: &[u8], depth: usize) -> Result {
    if depth > DEPTH_MAX {
        return Err(InvalidPayload::too_deep());
    }
    let mut input = Reader(bytes);
    let mut required = Vec::new();
    while let Some((number, value)) = next_field(&mut input, depth)? {
        let Some(field) = message.fields.get(&number) else { continue };
        unpack(field, value, &mut |value| check_value(model, field, value, depth))
            .map_err(|error| error.within(&field.name))?;
        if field.is_required() {
            required.push(number);
        }
    }
    required.sort_unstable();
    required.dedup();
    if required.len() == message.required_count {
        return Ok(());
    }
    let mut absent = message.fields.iter().filter(|it| required.binary_search(it.0).is_err());
    let name = absent.find(|it| it.1.is_required()).map_or("", |it| &it.1.name);
    Err(InvalidPayload::new("the field is required, but missing").within(name))
}

fn check_value(model: &Model, field: &Field, value: Value<'_>, depth: usize) -> Result {
    match model.message_of(field) {
        Some(message) => check_message(model, message, value.bytes(), depth + 1),
        None if field.kind == Type::String => utf8(value.bytes()).map(drop),
        None => Ok(()),
    }
}
