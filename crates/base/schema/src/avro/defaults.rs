//! Checks the default values of fields against their types.
//!
//! The rules are those of Avro's Java library, which Confluent's registry uses: the default of a
//! union may match any branch, and a `float` may be a string such as `"NaN"`. In addition, the
//! default of an enum must be one of its symbols, because readers fail on any other.

use super::{Model, Type, TypeId};
use crate::InvalidSchema;
use crate::error::quote;
use crate::json::{self, Json, Number};
use crate::limits::{DEFAULT_STEPS_MAX, DEPTH_MAX};

pub(super) struct FieldDefault {
    pub(super) field: String,
    pub(super) type_id: TypeId,
    /// The value as JSON.
    pub(super) text: String,
}

/// Needs the complete model, because a default can be of the record that encloses its field.
pub(super) fn check(model: &Model, defaults: &[FieldDefault]) -> Result<(), InvalidSchema> {
    let mut walk = Walk { model, steps: DEFAULT_STEPS_MAX };
    for FieldDefault { field, type_id, text } in defaults {
        let cause = match json::parse(text, DEPTH_MAX) {
            Ok(value) if walk.matches(*type_id, &value) => continue,
            Ok(_) if walk.steps == 0 => "the default is too complex to check".to_owned(),
            Ok(value) => mismatch(&model.types[*type_id], &value),
            Err(_) => format!("the default is nested more than {DEPTH_MAX} levels deep"),
        };
        return Err(InvalidSchema::new(cause).within("field", field));
    }
    Ok(())
}

fn mismatch(expected: &Type, value: &Json<'_>) -> String {
    let shown = value.as_str().map_or_else(|| format!("{:.100}", value.canonical()), quote);
    let advice = match value {
        Json::Null => "make the type a union with \"null\", or change the default",
        _ => "change or remove the default",
    };
    format!("the default {shown} is not a valid {}: {advice}", expected.describe())
}

struct Walk<'a> {
    model: &'a Model,
    /// Each union multiplies the work, because every branch is tried.
    steps: usize,
}

impl Walk<'_> {
    fn matches(&mut self, id: TypeId, value: &Json<'_>) -> bool {
        if !self.spend(1 + value.as_str().map_or(0, |text| text.len() / 64)) {
            return false;
        }
        match (&self.model.types[id], value) {
            (Type::Null, Json::Null)
            | (Type::Boolean, Json::Bool(_))
            | (Type::Float | Type::Double, Json::Number(_))
            | (Type::Bytes | Type::String | Type::Fixed(..), Json::String(_)) => true,
            (Type::Int, Json::Number(Number::Integer(number))) => i32::try_from(*number).is_ok(),
            (Type::Long, Json::Number(Number::Integer(number))) => i64::try_from(*number).is_ok(),
            (Type::Float | Type::Double, Json::String(text)) => text.parse::<f64>().is_ok(),
            (Type::Enum(_, symbols), Json::String(symbol)) => symbols.known.contains(&**symbol),
            (Type::Array(id), Json::Array(items)) => {
                items.iter().all(|item| self.matches(*id, item))
            }
            (Type::Map(id), Json::Object(members)) => {
                members.iter().all(|(_, member)| self.matches(*id, member))
            }
            (Type::Record(_, record), Json::Object(_)) => {
                record.fields.iter().all(|field| match value.get(&field.name) {
                    Some(member) => self.matches(field.type_id, member),
                    None => self.spend(1) && field.default.is_some(),
                })
            }
            (Type::Union(branches), _) => {
                self.spend(branches.len()) && branches.iter().any(|&id| self.matches(id, value))
            }
            _ => false,
        }
    }

    fn spend(&mut self, steps: usize) -> bool {
        self.steps = self.steps.saturating_sub(steps);
        self.steps > 0
    }
}
