//! Builds a [`Json`] value with `serde_json`.

use std::borrow::Cow;
use std::fmt;

use serde::de::{DeserializeSeed, Deserializer, Error, MapAccess, SeqAccess, Visitor};

use super::write::mark_strings;
use super::{Json, Number};
use crate::error::quote;
use crate::limits::DEPTH_MAX;

/// Parses one value whose arrays and objects nest at most `depth_max` deep.
///
/// Duplicate keys are refused: consumers might not use the same one that was validated.
pub(crate) fn parse(text: &str, depth_max: usize) -> Result<Json<'_>, String> {
    let mut deserializer = serde_json::Deserializer::from_str(text);
    // Schemas nest deeper than the library's 128 levels.
    deserializer.disable_recursion_limit();
    let mut builder = Builder { levels_left: depth_max, unscanned: text, numbers_passed: 0 };
    let value = builder.deserialize(&mut deserializer);
    let value = value.and_then(|value| deserializer.end().map(|()| value));
    value.map_err(|error| format!("invalid JSON: {error}"))
}

struct Builder<'a> {
    levels_left: usize,
    /// The text after the last number whose digits we looked up.
    unscanned: &'a str,
    /// How many numbers of `unscanned` come before the parser's position.
    numbers_passed: usize,
}

impl<'a> Builder<'a> {
    fn descend<E: Error>(&mut self) -> Result<(), E> {
        // A schema's limit is higher, because each of its types takes several levels.
        self.levels_left = self.levels_left.checked_sub(1).ok_or_else(|| {
            E::custom(format!("types or values are nested more than {DEPTH_MAX} levels deep"))
        })?;
        Ok(())
    }

    fn number(&mut self, number: Number) -> Json<'a> {
        self.numbers_passed += 1;
        Json::Number(number)
    }

    /// The text of the number that the parser has just read. All calls together scan the text once.
    fn digits(&mut self) -> &'a str {
        let text = self.unscanned;
        let is_delimiter = |next: char| next.is_ascii_whitespace() || "[]{},:".contains(next);
        let (mut start, mut previous, mut passed) = (0, ' ', 0);
        for (next, in_string) in mark_strings(text) {
            if !in_string && is_delimiter(previous) && matches!(next, '-' | '0'..='9') {
                if passed == self.numbers_passed {
                    break;
                }
                passed += 1;
            }
            start += next.len_utf8();
            previous = next;
        }
        let end = text[start..].find(is_delimiter).map_or(text.len(), |length| start + length);
        self.unscanned = &text[start..];
        self.numbers_passed = 0;
        &text[start..end]
    }
}

impl<'a> DeserializeSeed<'a> for &mut Builder<'a> {
    type Value = Json<'a>;

    fn deserialize<D: Deserializer<'a>>(self, deserializer: D) -> Result<Json<'a>, D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'a> Visitor<'a> for &mut Builder<'a> {
    type Value = Json<'a>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON value")
    }

    fn visit_unit<E>(self) -> Result<Json<'a>, E> {
        Ok(Json::Null)
    }

    fn visit_bool<E>(self, value: bool) -> Result<Json<'a>, E> {
        Ok(Json::Bool(value))
    }

    fn visit_i64<E>(self, value: i64) -> Result<Json<'a>, E> {
        Ok(self.number(Number::Integer(value.into())))
    }

    fn visit_u64<E>(self, value: u64) -> Result<Json<'a>, E> {
        Ok(self.number(Number::Integer(value.into())))
    }

    fn visit_f64<E>(self, value: f64) -> Result<Json<'a>, E> {
        // The library rounds an integer beyond 64 bits, but stored schemas have all of its digits.
        let exact = if value.abs() >= i64::MAX as f64 { self.digits().parse().ok() } else { None };
        let whole = (value.fract() == 0.0 && value.abs() < 1e38).then_some(value as i128);
        Ok(self.number(exact.or(whole).map_or(Number::Float(value), Number::Integer)))
    }

    fn visit_borrowed_str<E>(self, text: &'a str) -> Result<Json<'a>, E> {
        Ok(Json::String(Cow::Borrowed(text)))
    }

    fn visit_str<E>(self, text: &str) -> Result<Json<'a>, E> {
        Ok(Json::String(Cow::Owned(text.to_owned())))
    }

    fn visit_seq<A: SeqAccess<'a>>(self, mut array: A) -> Result<Json<'a>, A::Error> {
        self.descend()?;
        let mut items = Vec::new();
        while let Some(item) = array.next_element_seed(&mut *self)? {
            items.push(item);
        }
        self.levels_left += 1;
        Ok(Json::Array(items))
    }

    fn visit_map<A: MapAccess<'a>>(self, mut object: A) -> Result<Json<'a>, A::Error> {
        self.descend()?;
        let mut members = Vec::new();
        // The library refuses a key that is not a string.
        while let Some(Json::String(key)) = object.next_key_seed(&mut *self)? {
            members.push((key, object.next_value_seed(&mut *self)?));
        }
        self.levels_left += 1;
        members.sort_unstable_by(|a, b| a.0.cmp(&b.0));
        match members.windows(2).find(|pair| pair[0].0 == pair[1].0) {
            Some(pair) => {
                Err(Error::custom(format!("the key {} appears twice", quote(&pair[0].0))))
            }
            None => Ok(Json::Object(members)),
        }
    }
}
