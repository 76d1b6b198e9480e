//! Writes JSON in Avro's binary encoding, which `read` describes.
//!
//! A union takes a plain value, or `{"TYPE": value}` as in Avro's own JSON encoding.

use base64::prelude::{BASE64_STANDARD, Engine};

use super::logical::Logical;
use super::{Model, Record, Type, TypeId};
use crate::encoder::put_zigzag;
use crate::error::quote;
use crate::json::{self, Json, Member, Number};
use crate::limits::{DECODED_BYTES_MAX, payload_steps};
use crate::{DEPTH_MAX, InvalidPayload};

type Result<T = ()> = std::result::Result<T, InvalidPayload>;

/// Encodes `value`. Its `source` text bounds the work.
pub(crate) fn write(model: &Model, value: &Json<'_>, source: &[u8]) -> Result<Vec<u8>> {
    let mut walk = Walk {
        model,
        out: Vec::new(),
        steps: payload_steps(source, model.field_count),
        is_in_default: false,
    };
    if matches!(model.types[model.root], Type::Bytes) {
        return walk.bytes(model.root, value).ok_or_else(|| walk.mismatch(model.root, value));
    }
    walk.value(model.root, value, 0).map(|()| walk.out)
}

struct Walk<'a> {
    model: &'a Model,
    out: Vec<u8>,
    /// Each union multiplies the work, because every branch may be tried.
    steps: usize,
    /// A schema writes the default of `bytes` with one character per byte, and not in base64.
    is_in_default: bool,
}

impl Walk<'_> {
    fn value(&mut self, id: TypeId, value: &Json<'_>, depth: usize) -> Result {
        self.spend(value.as_str().unwrap_or_default())?;
        match (&self.model.types[id], value) {
            _ if depth > DEPTH_MAX => Err(InvalidPayload::too_deep()),
            (Type::Union(branches), _) => self.union(id, branches, value, depth),
            (Type::Record(_, record), Json::Object(members)) => {
                self.record(record, value, members, depth + 1)
            }
            (Type::Array(id), Json::Array(items)) => self.block(items.len(), &|walk, index| {
                walk.value(*id, &items[index], depth + 1)
                    .map_err(|error| error.within(&index.to_string()))
            }),
            (Type::Map(id), Json::Object(members)) => self.block(members.len(), &|walk, index| {
                let (key, value) = &members[index];
                walk.spend(key)?;
                walk.put_sized(key.as_bytes());
                walk.value(*id, value, depth + 1).map_err(|error| error.within(key))
            }),
            _ => self.scalar(id, value).ok_or_else(|| self.mismatch(id, value)),
        }
    }

    fn scalar(&mut self, id: TypeId, value: &Json<'_>) -> Option<()> {
        match (&self.model.types[id], value) {
            (Type::Null, Json::Null) => {}
            (Type::Boolean, Json::Bool(flag)) => self.out.push((*flag).into()),
            (Type::Int, _) => self.put(i32::try_from(self.integer(id, value)?).ok()?.into()),
            (Type::Long, _) => self.put(self.integer(id, value)?),
            (Type::Float, _) => {
                let number = float(value)
                    .filter(|number| number.is_finite() == (*number as f32).is_finite())?;
                self.out.extend((number as f32).to_le_bytes());
            }
            (Type::Double, _) => self.out.extend(float(value)?.to_le_bytes()),
            (Type::String, Json::String(text)) => self.put_sized(text.as_bytes()),
            (Type::Bytes, _) => self.put_sized(&self.bytes(id, value)?),
            (Type::Fixed(_, size), _) => {
                let bytes = self.bytes(id, value).filter(|bytes| bytes.len() as u64 == *size)?;
                self.out.extend(bytes);
            }
            (Type::Enum(_, known), Json::String(text)) => {
                self.steps = self.steps.saturating_sub(known.symbols.len() / 16);
                self.put(known.symbols.iter().position(|symbol| symbol == text)? as i64)
            }
            _ => return None,
        }
        Some(())
    }

    fn record(
        &mut self,
        record: &Record,
        object: &Json<'_>,
        members: &[Member<'_>],
        depth: usize,
    ) -> Result {
        for (name, _) in members {
            self.spend(name)?;
            if !self.is_in_default && !record.types_by_name.contains_key(&**name) {
                return Err(InvalidPayload::new("the schema has no such field").within(name));
            }
        }
        for field in &record.fields {
            let written = match (object.get(&field.name), &field.default) {
                (Some(value), _) => self.value(field.type_id, value, depth),
                (None, Some(default)) => self.default(field.type_id, default, depth),
                (None, None) => Err(InvalidPayload::new("it is missing, and has no default")),
            };
            written.map_err(|error| error.within(&field.name))?;
        }
        Ok(())
    }

    fn default(&mut self, id: TypeId, text: &str, depth: usize) -> Result {
        self.spend(text)?;
        let value = json::parse(text, DEPTH_MAX).map_err(InvalidPayload::new)?;
        let was_in_default = std::mem::replace(&mut self.is_in_default, true);
        let written = self.value(id, &value, depth);
        self.is_in_default = was_in_default;
        written
    }

    fn union(&mut self, id: TypeId, branches: &[TypeId], value: &Json<'_>, depth: usize) -> Result {
        let types = &self.model.types;
        self.steps = self.steps.saturating_sub(branches.len() / 16);
        let mut plain =
            Vec::from_iter(branches.iter().copied().zip(0..).map(|(id, index)| (id, index, value)));
        if !self.is_in_default {
            // Prefer the branch that keeps the value exact, and a record to a map.
            plain.sort_by_key(|(id, ..)| match types[*id] {
                Type::Float => 2,
                Type::Double | Type::Bytes | Type::Fixed(..) | Type::Map(_) => 1,
                _ => 0,
            });
        }
        let wrapped = branches.iter().copied().zip(0..).filter_map(|(id, index)| {
            let [(name, inner)] = value.as_object()? else { return None };
            (name == types[id].name().map_or(types[id].keyword(), |name| &name.full))
                .then_some((id, index, inner))
        });
        let start = self.out.len();
        let mut errors = Vec::new();
        for (id, index, value) in plain.into_iter().chain(wrapped) {
            self.put(index);
            let Err(error) = self.value(id, value, depth) else { return Ok(()) };
            self.spend("")?;
            errors.extend((!matches!(types[id], Type::Null)).then_some(error));
            self.out.truncate(start);
        }
        // The error of an optional value's only type says more.
        Err(errors.pop().filter(|_| errors.is_empty()).unwrap_or_else(|| self.mismatch(id, value)))
    }

    fn block(&mut self, count: usize, item: &dyn Fn(&mut Self, usize) -> Result) -> Result {
        if count > 0 {
            self.put(count as i64);
        }
        (0..count).try_for_each(|index| item(self, index))?;
        self.put(0);
        Ok(())
    }

    fn integer(&self, id: TypeId, value: &Json<'_>) -> Option<i64> {
        match value {
            Json::Number(Number::Integer(number)) => (*number).try_into().ok(),
            _ => self.model.logical.get(&id)?.read_integer(value.as_str()?),
        }
    }

    fn bytes(&self, id: TypeId, value: &Json<'_>) -> Option<Vec<u8>> {
        match self.model.logical.get(&id) {
            _ if self.is_in_default => {
                value.as_str()?.chars().map(|byte| byte.try_into().ok()).collect()
            }
            Some(logical) => logical.read_bytes(value, &self.model.types[id]),
            None => BASE64_STANDARD.decode(value.as_str()?).ok(),
        }
    }

    fn put(&mut self, number: i64) {
        put_zigzag(&mut self.out, number);
    }

    fn put_sized(&mut self, bytes: &[u8]) {
        self.put(bytes.len() as i64);
        self.out.extend(bytes);
    }

    fn spend(&mut self, text: &str) -> Result {
        self.steps = self.steps.saturating_sub(1 + text.len() / 64);
        if self.steps == 0 || self.out.len() > DECODED_BYTES_MAX {
            return Err(InvalidPayload::new("the value is too complex to encode"));
        }
        Ok(())
    }

    fn mismatch(&self, id: TypeId, value: &Json<'_>) -> InvalidPayload {
        let shown = match value {
            Json::String(text) => quote(text),
            Json::Array(_) => "an array".to_owned(),
            Json::Object(_) => "an object".to_owned(),
            scalar => scalar.canonical(),
        };
        let expected = match (self.model.logical.get(&id), &self.model.types[id]) {
            (Some(logical @ (Logical::BigDecimal | Logical::Decimal { .. })), _)
                if !logical.takes_numbers() =>
            {
                format!("string for a {logical}")
            }
            (Some(logical), _) => logical.to_string(),
            (None, Type::Bytes) => "base64 string".to_owned(),
            (None, Type::Fixed(_, size)) => format!("base64 string of {size} bytes"),
            (None, Type::Union(_)) => "value for any branch of the union".to_owned(),
            (None, other) => other.describe(),
        };
        InvalidPayload::new(format!("{shown} is not a valid {expected}"))
    }
}

fn float(value: &Json<'_>) -> Option<f64> {
    match value.as_str() {
        Some(text @ ("NaN" | "Infinity" | "-Infinity")) => text.parse().ok(),
        _ => value.as_number().map(Number::to_f64),
    }
}
