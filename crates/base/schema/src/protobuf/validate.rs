//! Validates a Protobuf payload.
//!
//! Unknown fields pass, as Protobuf requires. A known field with the wrong wire type does not: most
//! libraries treat it as unknown, but then nearly any message would match any schema.

use super::indexes::{Target, split_indexes};
use super::model::{Field, Message, Model, Type};
use super::wire::{Value, next_field, unpack};
use crate::InvalidPayload;
use crate::limits::DEPTH_MAX;
use crate::reader::{Reader, utf8};

type Result<T = ()> = std::result::Result<T, InvalidPayload>;

pub(crate) fn validate(model: &Model, payload: &[u8]) -> Result {
    identify(model, payload).map(drop)
}

/// Returns the message type that the payload names and conforms to, and the encoded message. If two
/// types qualify, it is the one that knows more of the payload's fields.
pub(super) fn identify<'a>(model: &'a Model, payload: &'a [u8]) -> Result<(&'a Message, &'a [u8])> {
    let Target { preferred, alternative, bytes } = split_indexes(model, payload)?;
    let checked = check_message(model, preferred, bytes, 1);
    let is_better = |other: &&Message| {
        (checked.is_err() || known_fields(other, bytes) > known_fields(preferred, bytes))
            && check_message(model, other, bytes, 1).is_ok()
    };
    match alternative.filter(is_better) {
        Some(other) => Ok((other, bytes)),
        None => checked.map(|()| (preferred, bytes)),
    }
}

fn known_fields(message: &Message, bytes: &[u8]) -> usize {
    let mut input = Reader(bytes);
    let fields = std::iter::from_fn(|| next_field(&mut input, 1).ok().flatten());
    fields.filter(|(number, _)| message.fields.contains_key(number)).count()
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
