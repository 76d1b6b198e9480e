//! Reads Avro's binary encoding, to validate it or to write it as JSON.
//!
//! ```text
//! int, long        zigzag varint
//! bytes, string    length | bytes
//! union            branch index | value
//! array, map       (count | items)... | 0    a negative count is followed by the size in bytes
//! ```
//!
//! If the whole schema is `bytes`, Confluent's serializers write the value without its length.

use super::{Enum, Logical, Model, Record, Type, TypeId};
use crate::InvalidPayload;
use crate::json::{separate, write_base64, write_float, write_string};
use crate::limits::{DEPTH_MAX, payload_steps};
use crate::reader::{Reader, utf8};

type Result<T = ()> = std::result::Result<T, InvalidPayload>;

/// Reads one value that fills `payload`. Without `out`, a valid payload allocates nothing.
pub(crate) fn read(model: &Model, payload: &[u8], out: Option<&mut String>) -> Result {
    let steps = payload_steps(payload, model.field_count);
    let mut walk = Walk { model, input: Reader(payload), out, steps };
    if matches!(model.types[model.root], Type::Bytes) {
        walk.write_bytes(model.root, payload);
        return Ok(());
    }
    walk.value(model.root, 0)?;
    match walk.input.0.len() {
        0 => Ok(()),
        left => Err(InvalidPayload::new(format!("{left} trailing bytes follow the value"))),
    }
}

struct Walk<'a> {
    model: &'a Model,
    input: Reader<'a>,
    out: Option<&'a mut String>,
    /// How many more values may be read. Nulls and empty records take no bytes, so the payload's
    /// length alone does not bound the work.
    steps: usize,
}

impl<'a> Walk<'a> {
    fn value(&mut self, id: TypeId, depth: usize) -> Result {
        self.steps = self.steps.checked_sub(1).ok_or_else(too_many_values)?;
        self.out.as_ref().map_or(Ok(()), |out| InvalidPayload::check_decoded(out))?;
        match &self.model.types[id] {
            Type::Array(_) | Type::Map(_) | Type::Record(..) if depth == DEPTH_MAX => {
                Err(InvalidPayload::too_deep())
            }
            Type::Record(_, record) => self.record(record, depth + 1),
            Type::Array(items) => self.blocks(['[', ']'], &|walk| walk.value(*items, depth + 1)),
            Type::Map(values) => self.blocks(['{', '}'], &|walk| walk.entry(*values, depth + 1)),
            Type::Union(branches) => {
                let branch = *self.choose(branches, "union branch")?;
                self.value(branch, depth)
            }
            scalar => self.scalar(id, scalar),
        }
    }

    fn scalar(&mut self, id: TypeId, scalar: &Type) -> Result {
        match scalar {
            Type::Boolean => match self.input.fixed(1)? {
                0 => self.write(|out| out.push_str("false")),
                1 => self.write(|out| out.push_str("true")),
                byte => return Err(InvalidPayload::new(format!("{byte} is not a boolean"))),
            },
            Type::Int | Type::Long => {
                let value = self.input.zigzag()?;
                if matches!(scalar, Type::Int) && i32::try_from(value).is_err() {
                    return Err(InvalidPayload::new(format!("{value} does not fit an int")));
                }
                match self.shown_as(id).and_then(|logical| logical.show_integer(value)) {
                    Some(text) => self.write(|out| write_string(out, &text)),
                    None => self.write(|out| out.push_str(&value.to_string())),
                }
            }
            Type::Float => {
                let value = f32::from_bits(self.input.fixed(4)? as u32);
                self.write(|out| write_float(out, &value));
            }
            Type::Double => {
                let value = f64::from_bits(self.input.fixed(8)?);
                self.write(|out| write_float(out, &value));
            }
            Type::Bytes => {
                let bytes = self.bytes()?;
                self.write_bytes(id, bytes);
            }
            Type::Fixed(_, size) => {
                let bytes = self.input.take(*size)?;
                self.write_bytes(id, bytes);
            }
            Type::String => {
                let text = utf8(self.bytes()?)?;
                self.write(|out| write_string(out, text));
            }
            Type::Enum(_, Enum { symbols, .. }) => {
                let symbol = self.choose(symbols, "enum symbol")?;
                self.write(|out| write_string(out, symbol));
            }
            _ => self.write(|out| out.push_str("null")),
        }
        Ok(())
    }

    fn record(&mut self, record: &Record, depth: usize) -> Result {
        self.write(|out| out.push('{'));
        for field in &record.fields {
            self.write(separate);
            self.member(&field.name, field.type_id, depth)?;
        }
        self.write(|out| out.push('}'));
        Ok(())
    }

    fn entry(&mut self, values: TypeId, depth: usize) -> Result {
        let key = utf8(self.bytes()?)?;
        self.member(key, values, depth)
    }

    fn member(&mut self, key: &str, id: TypeId, depth: usize) -> Result {
        self.write(|out| {
            write_string(out, key);
            out.push(':');
        });
        self.value(id, depth).map_err(|error| error.within(key))
    }

    fn blocks(&mut self, [open, close]: [char; 2], item: &dyn Fn(&mut Self) -> Result) -> Result {
        self.write(|out| out.push(open));
        loop {
            let count = self.input.zigzag()?;
            if count == 0 {
                break;
            }
            if count.unsigned_abs() > self.steps as u64 {
                return Err(too_many_values());
            }
            let size = if count < 0 { Some(self.input.zigzag()?) } else { None };
            let before = self.input.0.len();
            for _ in 0..count.unsigned_abs() {
                self.write(separate);
                item(self)?;
            }
            // A consumer that skips the field trusts the size.
            if size.is_some_and(|size| size != (before - self.input.0.len()) as i64) {
                return Err(InvalidPayload::new("a block's size does not match its items"));
            }
        }
        self.write(|out| out.push(close));
        Ok(())
    }

    fn bytes(&mut self) -> Result<&'a [u8]> {
        let length = u64::try_from(self.input.zigzag()?);
        self.input.take(length.map_err(|_| InvalidPayload::new("the length is negative"))?)
    }

    fn choose<'c, T>(&mut self, choices: &'c [T], what: &str) -> Result<&'c T> {
        let index = self.input.zigzag()?;
        let chosen = usize::try_from(index).ok().and_then(|it| choices.get(it));
        chosen.ok_or_else(|| InvalidPayload::new(format!("there is no {what} with index {index}")))
    }

    /// The logical type, unless the walk only validates.
    fn shown_as(&self, id: TypeId) -> Option<Logical> {
        self.out.as_ref().and_then(|_| self.model.logical.get(&id)).copied()
    }

    fn write_bytes(&mut self, id: TypeId, bytes: &[u8]) {
        match self.shown_as(id).and_then(|logical| logical.show_bytes(bytes)) {
            Some(text) => self.write(|out| write_string(out, &text)),
            None => self.write(|out| write_base64(out, bytes)),
        }
    }

    fn write(&mut self, write: impl FnOnce(&mut String)) {
        if let Some(out) = &mut self.out {
            write(out);
        }
    }
}

fn too_many_values() -> InvalidPayload {
    InvalidPayload::new("the payload has too many values for its size")
}
