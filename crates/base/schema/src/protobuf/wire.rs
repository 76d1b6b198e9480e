//! Protobuf's wire format.
//!
//! ```text
//! field    varint (number << 3 | wire type) | value
//! value    0: varint    1: 8 bytes    2: length | bytes    3: fields | tag of type 4    5: 4 bytes
//! ```

use super::model::{Field, Type};
use crate::InvalidPayload;
use crate::limits::DEPTH_MAX;
use crate::reader::Reader;

type Result<T> = std::result::Result<T, InvalidPayload>;

const GROUP_END: u64 = 4;

#[derive(Clone, Copy)]
pub(super) enum Value<'a> {
    Varint(u64),
    Fixed64(u64),
    Bytes(&'a [u8]),
    /// The fields between the group's tags.
    Group(&'a [u8]),
    Fixed32(u64),
}

impl<'a> Value<'a> {
    /// The value of a field that is absent.
    pub(super) const DEFAULT: Self = Self::Varint(0);

    pub(super) fn bits(self) -> u64 {
        match self {
            Self::Varint(bits) | Self::Fixed64(bits) | Self::Fixed32(bits) => bits,
            Self::Bytes(_) | Self::Group(_) => 0,
        }
    }

    pub(super) fn bytes(self) -> &'a [u8] {
        if let Self::Bytes(bytes) | Self::Group(bytes) = self { bytes } else { &[] }
    }

    fn wire_type(self) -> u64 {
        match self {
            Self::Varint(_) => 0,
            Self::Fixed64(_) => 1,
            Self::Bytes(_) => 2,
            Self::Group(_) => 3,
            Self::Fixed32(_) => 5,
        }
    }
}

/// Reads the number and the value of a field, or `None` at the end of the input.
pub(super) fn next_field<'a>(
    input: &mut Reader<'a>,
    depth: usize,
) -> Result<Option<(u32, Value<'a>)>> {
    if input.0.is_empty() {
        return Ok(None);
    }
    let (number, wire_type) = tag(input)?;
    Ok(Some((number, value(input, number, wire_type, depth)?)))
}

/// Passes on the value of a known field, or each value of a packed list.
pub(super) fn unpack<'a>(
    field: &Field,
    found: Value<'a>,
    visit: &mut dyn FnMut(Value<'a>) -> Result<()>,
) -> Result<()> {
    let expected = match field.kind {
        Type::Double | Type::Fixed64 | Type::Sfixed64 => 1,
        Type::String | Type::Bytes | Type::Message => 2,
        Type::Group => 3,
        Type::Float | Type::Fixed32 | Type::Sfixed32 => 5,
        _ => 0,
    };
    match found {
        _ if found.wire_type() == expected => visit(found),
        Value::Bytes(packed) if field.is_repeated() && field.kind != Type::Group => {
            let mut packed = Reader(packed);
            while !packed.0.is_empty() {
                visit(value(&mut packed, 0, expected, 0)?)?;
            }
            Ok(())
        }
        _ => Err(InvalidPayload::new(format!(
            "expected wire type {expected}, but found {}",
            found.wire_type()
        ))),
    }
}

fn tag(input: &mut Reader<'_>) -> Result<(u32, u64)> {
    let tag = input.varint()?;
    match tag >> 3 {
        number @ 1..0x2000_0000 => Ok((number as u32, tag & 7)),
        number => Err(InvalidPayload::new(format!("{number} is not a valid field number"))),
    }
}

fn value<'a>(
    input: &mut Reader<'a>,
    number: u32,
    wire_type: u64,
    depth: usize,
) -> Result<Value<'a>> {
    match wire_type {
        0 => input.varint().map(Value::Varint),
        1 => input.fixed(8).map(Value::Fixed64),
        2 => input.varint().and_then(|length| input.take(length)).map(Value::Bytes),
        3 => group(input, number, depth + 1).map(Value::Group),
        5 => input.fixed(4).map(Value::Fixed32),
        _ => Err(InvalidPayload::new(format!("field {number} has invalid wire type {wire_type}"))),
    }
}

fn group<'a>(input: &mut Reader<'a>, number: u32, depth: usize) -> Result<&'a [u8]> {
    if depth > DEPTH_MAX {
        return Err(InvalidPayload::too_deep());
    }
    let start = input.0;
    loop {
        let length = start.len() - input.0.len();
        match tag(input)? {
            (end, GROUP_END) if end == number => return Ok(&start[..length]),
            (inner, wire_type) => value(input, inner, wire_type, depth)?,
        };
    }
}
