//! Writes a valid Protobuf payload in the proto3 JSON mapping, with the original field names.
//!
//! Fields that are not in the payload, unknown fields and extensions are left out.
//!
//! The serializer of `prost-reflect` is not safe for untrusted records: it unpacks nested `Any`
//! values without a depth limit, and first builds the whole message in memory.

use std::collections::{BTreeMap, HashMap};

use super::model::{Field, Message, Model, Type};
use super::validate::identify;
use super::wire::{Value, next_field, unpack};
use crate::InvalidPayload;
use crate::json::{separate, write_base64, write_float, write_string};
use crate::reader::{Reader, unzigzag, utf8};

pub(super) type Result<T = ()> = std::result::Result<T, InvalidPayload>;

/// The values of each field that is present, by field number.
pub(super) type Fields<'a> = BTreeMap<u32, Vec<Value<'a>>>;

/// `identify` validates the payload, which bounds the recursion here.
pub(crate) fn decode(model: &Model, payload: &[u8], out: &mut String) -> Result {
    let (message, bytes) = identify(model, payload)?;
    Decoder { model, out }.message(message, &[Value::Bytes(bytes)])
}

pub(super) struct Decoder<'a> {
    pub(super) model: &'a Model,
    pub(super) out: &'a mut String,
}

impl Decoder<'_> {
    /// A message that occurs in several parts is the merge of those parts.
    fn message(&mut self, message: &Message, parts: &[Value<'_>]) -> Result {
        let fields = gather(message, parts)?;
        if let Some(result) = self.well_known(message, &fields) {
            return result;
        }
        let mut present: Vec<_> = fields.iter().map(|(at, it)| (&message.fields[at], it)).collect();
        present.sort_by_key(|(field, _)| field.position);
        self.out.push('{');
        for (field, values) in present {
            separate(self.out);
            write_string(self.out, &field.name);
            self.out.push(':');
            self.field(field, values)?;
        }
        self.out.push('}');
        Ok(())
    }

    pub(super) fn field(&mut self, field: &Field, values: &[Value<'_>]) -> Result {
        if let Some(entry) = self.model.map_of(field) {
            return self.map(&self.model.messages[field.target], entry, values);
        }
        if !field.is_repeated() {
            return self.single(field, values);
        }
        self.out.push('[');
        for &value in values {
            separate(self.out);
            self.single(field, &[value])?;
        }
        self.out.push(']');
        Ok(())
    }

    fn map(&mut self, entry: &Message, [key, value]: [&Field; 2], entries: &[Value<'_>]) -> Result {
        // The last entry for a key wins.
        let mut by_key = BTreeMap::new();
        for &encoded in entries {
            let mut fields = gather(entry, &[encoded])?;
            let mut text = String::new();
            let written = fields.get(&1).and_then(|it| it.last().copied());
            Decoder { model: self.model, out: &mut text }.scalar(key, written)?;
            by_key.insert(text, fields.remove(&2).unwrap_or_default());
        }
        self.out.push('{');
        for (key, values) in by_key {
            separate(self.out);
            let quote = if key.starts_with('"') { "" } else { "\"" };
            self.out.extend([quote, &key, quote, ":"]);
            self.single(value, &values)?;
        }
        self.out.push('}');
        Ok(())
    }

    fn single(&mut self, field: &Field, values: &[Value<'_>]) -> Result {
        InvalidPayload::check_decoded(self.out)?;
        match self.model.message_of(field) {
            Some(message) => self.message(message, values),
            None => self.scalar(field, values.last().copied()),
        }
    }

    fn scalar(&mut self, field: &Field, value: Option<Value<'_>>) -> Result {
        let value = value.unwrap_or(Value::DEFAULT);
        let (out, bits) = (&mut *self.out, value.bits());
        match field.kind {
            Type::Double => write_float(out, &f64::from_bits(bits)),
            Type::Float => write_float(out, &f32::from_bits(bits as u32)),
            Type::Int64 | Type::Sfixed64 => write_string(out, &(bits as i64).to_string()),
            Type::Uint64 | Type::Fixed64 => write_string(out, &bits.to_string()),
            Type::Sint64 => write_string(out, &unzigzag(bits).to_string()),
            Type::Int32 | Type::Sfixed32 => out.push_str(&(bits as i32).to_string()),
            Type::Uint32 | Type::Fixed32 => out.push_str(&(bits as u32).to_string()),
            Type::Sint32 => out.push_str(&unzigzag(u64::from(bits as u32)).to_string()),
            Type::Bool => out.push_str(if bits == 0 { "false" } else { "true" }),
            Type::String => write_string(out, utf8(value.bytes())?),
            Type::Bytes | Type::Message | Type::Group => write_base64(out, value.bytes()),
            Type::Enum => match self.model.enums[field.target].get(&(bits as i32)) {
                Some(symbol) => write_string(out, symbol),
                None => out.push_str(&(bits as i32).to_string()),
            },
        }
        Ok(())
    }
}

fn gather<'a>(message: &Message, parts: &[Value<'a>]) -> Result<Fields<'a>> {
    let mut fields = Fields::new();
    let mut chosen = HashMap::new();
    for part in parts {
        let mut input = Reader(part.bytes());
        while let Some((number, value)) = next_field(&mut input, 0)? {
            let Some(field) = message.fields.get(&number) else { continue };
            // A member of a oneof clears the member that came before it.
            let previous = field.oneof.as_ref().and_then(|oneof| chosen.insert(oneof, number));
            if let Some(previous) = previous.filter(|&it| it != number) {
                fields.remove(&previous);
            }
            let values = fields.entry(number).or_default();
            unpack(field, value, &mut |value| {
                values.push(value);
                Ok(())
            })?;
        }
    }
    Ok(fields)
}
