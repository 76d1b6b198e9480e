//! Finds the message type that a payload names.
//!
//! ```text
//! payload    count | index... | message    zigzag varints; a count of 0 means the indexes [0]
//! ```
//!
//! The first index picks a top-level message, and each further index a nested one. Serializers
//! disagree on whether the entry type of a map counts as a nested message. Those that work from a
//! descriptor count it. Confluent's Java serializer does not, if it normalizes the schema or uses
//! the registered source. The record does not say which one wrote it, so both readings are valid.

use super::model::{Message, MessageId, Model};
use crate::InvalidPayload;
use crate::reader::Reader;

type Result<T> = std::result::Result<T, InvalidPayload>;

/// The message types that a payload can mean, and the encoded message.
pub(super) struct Target<'a> {
    pub(super) preferred: &'a Message,
    pub(super) alternative: Option<&'a Message>,
    pub(super) bytes: &'a [u8],
}

pub(super) fn split_indexes<'a>(model: &'a Model, payload: &'a [u8]) -> Result<Target<'a>> {
    let (counted, bytes) = follow(model, payload, |message| &message.nested)
        .or_else(|error| follow(model, payload, |message| &message.declared).map_err(|_| error))?;
    let skipped = follow(model, payload, |message| &message.declared).ok().map(|(id, _)| id);
    let (preferred, alternative) = match skipped.filter(|&id| id != counted) {
        // Applications have no class for a map's entry, so no record holds one.
        Some(id) if model.messages[counted].is_map_entry => (id, None),
        other => (counted, other),
    };
    Ok(Target {
        preferred: &model.messages[preferred],
        alternative: alternative.map(|id| &model.messages[id]),
        bytes,
    })
}

fn follow<'a>(
    model: &Model,
    payload: &'a [u8],
    children: fn(&Message) -> &[MessageId],
) -> Result<(MessageId, &'a [u8])> {
    let mut input = Reader(payload);
    let count = input.zigzag()?;
    let mut found: Option<MessageId> = None;
    for _ in 0..if count == 0 { 1 } else { count } {
        let index = if count == 0 { 0 } else { input.zigzag()? };
        let choices = found.map_or(&model.roots[..], |id| children(&model.messages[id]));
        let id = usize::try_from(index).ok().and_then(|index| choices.get(index));
        found = Some(*id.ok_or_else(|| {
            InvalidPayload::new(format!("the schema has no message with index {index}"))
        })?);
    }
    let negative = || InvalidPayload::new("the number of message indexes is negative");
    Ok((found.ok_or_else(negative)?, input.0))
}
