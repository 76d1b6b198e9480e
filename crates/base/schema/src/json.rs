//! JSON values that borrow from their text.

mod parse;
mod write;

use std::borrow::Cow;
use std::cmp::Ordering;

pub(crate) use parse::parse;
pub(crate) use write::{compact, pretty, separate, write_base64, write_float, write_string};

pub(crate) type Member<'a> = (Cow<'a, str>, Json<'a>);

#[derive(Debug)]
pub(crate) enum Json<'a> {
    Null,
    Bool(bool),
    Number(Number),
    String(Cow<'a, str>),
    Array(Vec<Json<'a>>),
    /// The keys are sorted and unique.
    Object(Vec<Member<'a>>),
}

impl<'a> Json<'a> {
    pub(crate) fn get(&self, key: &str) -> Option<&Self> {
        let Self::Object(members) = self else { return None };
        Some(&members[position(members, key)?].1)
    }

    pub(crate) fn get_mut(&mut self, key: &str) -> Option<&mut Self> {
        let Self::Object(members) = self else { return None };
        position(members, key).map(|index| &mut members[index].1)
    }

    pub(crate) fn remove(&mut self, key: &str) -> Option<Self> {
        let Self::Object(members) = self else { return None };
        position(members, key).map(|index| members.remove(index).1)
    }

    pub(crate) fn as_str(&self) -> Option<&str> {
        if let Self::String(text) = self { Some(text) } else { None }
    }

    pub(crate) fn as_array(&self) -> Option<&[Self]> {
        if let Self::Array(items) = self { Some(items) } else { None }
    }

    pub(crate) fn as_object(&self) -> Option<&[Member<'a>]> {
        if let Self::Object(members) = self { Some(members) } else { None }
    }

    pub(crate) fn as_number(&self) -> Option<Number> {
        if let Self::Number(number) = self { Some(*number) } else { None }
    }

    /// The strings of an array that holds nothing else.
    pub(crate) fn to_strings(&self) -> Option<Vec<String>> {
        self.as_array()?.iter().map(|it| it.as_str().map(str::to_owned)).collect()
    }

    /// A text that is equal exactly for equal values.
    pub(crate) fn canonical(&self) -> String {
        let mut text = String::new();
        write::write_value(&mut text, self);
        text
    }
}

fn position(members: &[Member<'_>], key: &str) -> Option<usize> {
    members.binary_search_by(|(it, _)| (**it).cmp(key)).ok()
}

/// A finite number. A whole number is an `Integer` if it fits, even if it was written as `1.0`.
#[derive(Clone, Copy, Debug, PartialEq, derive_more::Display)]
pub(crate) enum Number {
    Integer(i128),
    #[display("{_0:?}")]
    Float(f64),
}

impl Number {
    pub(crate) fn is_integer(self) -> bool {
        self.to_f64().fract() == 0.0
    }

    /// Allows for rounding, because a decimal such as 0.01 has no exact binary form.
    pub(crate) fn is_multiple_of(self, divisor: Self) -> bool {
        if let (Self::Integer(value), Self::Integer(divisor)) = (self, divisor) {
            return value.checked_rem(divisor) == Some(0);
        }
        let quotient = self.to_f64() / divisor.to_f64();
        (quotient - quotient.round()).abs() <= 2.0 * f64::EPSILON * quotient.abs()
    }

    pub(crate) fn to_f64(self) -> f64 {
        match self {
            Self::Integer(value) => value as f64,
            Self::Float(value) => value,
        }
    }
}

impl PartialOrd for Number {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        match (self, other) {
            (Self::Integer(a), Self::Integer(b)) => a.partial_cmp(b),
            _ => self.to_f64().partial_cmp(&other.to_f64()),
        }
    }
}
