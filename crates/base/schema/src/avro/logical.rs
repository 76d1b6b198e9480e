//! Logical types, which give a primitive or fixed type a meaning such as a date or a decimal.
//!
//! As the specification requires, an unknown or invalid logical type is ignored. A value that its
//! logical type cannot express, such as a date after the year 9999, is shown as the underlying type.

use super::Type;
use crate::json::{Json, Number};
use crate::limits::{DECIMAL_BYTES_MAX, DECIMAL_SCALE_MAX};
use crate::reader::Reader;

pub(super) const SECONDS_PER_DAY: i64 = 86_400;

#[derive(Clone, Copy, Debug, PartialEq, Eq, derive_more::Display)]
pub(super) enum Logical {
    #[display("decimal({precision},{scale})")]
    Decimal { precision: u32, scale: u32 },
    /// A decimal whose values each have their own scale.
    #[display("big-decimal")]
    BigDecimal,
    #[display("uuid")]
    Uuid,
    #[display("date")]
    Date,
    #[display("time-{}", _0.name())]
    Time(Unit),
    #[display("timestamp-{}", _0.name())]
    Timestamp(Unit),
    #[display("local-timestamp-{}", _0.name())]
    LocalTimestamp(Unit),
    #[display("duration")]
    Duration,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Unit {
    Millis,
    Micros,
    Nanos,
}

impl Logical {
    /// The logical type that `json` puts on its underlying type `base`.
    pub(super) fn of(json: &Json<'_>, base: &Type) -> Option<Self> {
        Some(match (json.get("logicalType")?.as_str()?, base) {
            ("decimal", Type::Bytes | Type::Fixed(..)) => return Self::decimal(json, base),
            ("big-decimal", Type::Bytes) => Self::BigDecimal,
            ("uuid", Type::String | Type::Fixed(_, 16)) => Self::Uuid,
            ("date", Type::Int) => Self::Date,
            ("time-millis", Type::Int) => Self::Time(Unit::Millis),
            ("time-micros", Type::Long) => Self::Time(Unit::Micros),
            ("timestamp-millis", Type::Long) => Self::Timestamp(Unit::Millis),
            ("timestamp-micros", Type::Long) => Self::Timestamp(Unit::Micros),
            ("timestamp-nanos", Type::Long) => Self::Timestamp(Unit::Nanos),
            ("local-timestamp-millis", Type::Long) => Self::LocalTimestamp(Unit::Millis),
            ("local-timestamp-micros", Type::Long) => Self::LocalTimestamp(Unit::Micros),
            ("local-timestamp-nanos", Type::Long) => Self::LocalTimestamp(Unit::Nanos),
            ("duration", Type::Fixed(_, 12)) => Self::Duration,
            _ => return None,
        })
    }

    fn decimal(json: &Json<'_>, base: &Type) -> Option<Self> {
        let count = |value: &Json<'_>| match value.as_number()? {
            Number::Integer(count) => u32::try_from(count).ok(),
            Number::Float(_) => None,
        };
        let precision = count(json.get("precision")?)?;
        let scale = json.get("scale").map_or(Some(0), count)?;
        let fits = match base {
            // One bit is the sign.
            Type::Fixed(_, size) => {
                f64::from(precision) <= (8.0 * *size as f64 - 1.0) * std::f64::consts::LOG10_2
            }
            _ => true,
        };
        (precision > 0 && scale <= precision && fits).then_some(Self::Decimal { precision, scale })
    }

    /// Whether every value of the writer keeps its meaning. The specification wants equal
    /// precisions, but a wider one changes no value, and databases widen their columns.
    pub(super) fn reads(self, writer: Self) -> bool {
        match (self, writer) {
            (
                Self::Decimal { precision, scale },
                Self::Decimal { precision: their_precision, scale: their_scale },
            ) => scale == their_scale && precision >= their_precision,
            _ => self == writer,
        }
    }

    /// The text of an `int` or a `long`, in ISO 8601.
    pub(super) fn show_integer(self, value: i64) -> Option<String> {
        match self {
            Self::Date => {
                let midnight = timestamp(value.checked_mul(SECONDS_PER_DAY)?, 0)?;
                Some(midnight.split_once('T')?.0.to_owned())
            }
            Self::Time(unit) => {
                let (seconds, nanos) = unit.split(value);
                (0..SECONDS_PER_DAY).contains(&seconds).then_some(())?;
                Some(timestamp(seconds, nanos)?.split_once('T')?.1.replace('Z', ""))
            }
            Self::Timestamp(unit) => {
                let (seconds, nanos) = unit.split(value);
                timestamp(seconds, nanos)
            }
            Self::LocalTimestamp(unit) => {
                Some(Self::Timestamp(unit).show_integer(value)?.replace('Z', ""))
            }
            _ => None,
        }
    }

    /// The text of a `bytes` or a `fixed`.
    pub(super) fn show_bytes(self, bytes: &[u8]) -> Option<String> {
        let mut input = Reader(bytes);
        match self {
            Self::Decimal { scale, .. } => decimal(bytes, scale.into()),
            // length | unscaled value | scale
            Self::BigDecimal => {
                let length = u64::try_from(input.zigzag().ok()?).ok()?;
                let unscaled = input.take(length).ok()?;
                let scale = input.zigzag().ok().filter(|_| input.0.is_empty())?;
                decimal(unscaled, scale)
            }
            Self::Uuid => {
                let mut text = format!("{:032x}", u128::from_be_bytes(bytes.try_into().ok()?));
                [20, 16, 12, 8].into_iter().for_each(|position| text.insert(position, '-'));
                Some(text)
            }
            // months | days | milliseconds
            Self::Duration => {
                let mut next = || input.fixed(4).ok();
                let (months, days, millis) = (next()?, next()?, next()?);
                Some(format!("P{months}M{days}DT{}.{:03}S", millis / 1000, millis % 1000))
            }
            _ => None,
        }
    }
}

impl Unit {
    fn name(self) -> &'static str {
        match self {
            Self::Millis => "millis",
            Self::Micros => "micros",
            Self::Nanos => "nanos",
        }
    }

    pub(super) const fn per_second(self) -> i64 {
        match self {
            Self::Millis => 1_000,
            Self::Micros => 1_000_000,
            Self::Nanos => 1_000_000_000,
        }
    }

    /// Splits a number of units into seconds and nanoseconds.
    fn split(self, count: i64) -> (i64, i32) {
        let per_second = self.per_second();
        let nanos = count.rem_euclid(per_second) * (1_000_000_000 / per_second);
        (count.div_euclid(per_second), nanos as i32)
    }
}

/// RFC 3339 in UTC, for the years 1 to 9999.
fn timestamp(seconds: i64, nanos: i32) -> Option<String> {
    let is_in_range = (-62_135_596_800..253_402_300_800).contains(&seconds);
    is_in_range.then(|| prost_types::Timestamp { seconds, nanos }.to_string())
}

/// `unscaled` is big-endian, in two's complement.
fn decimal(unscaled: &[u8], scale: i64) -> Option<String> {
    if unscaled.len() > DECIMAL_BYTES_MAX || scale.unsigned_abs() > DECIMAL_SCALE_MAX {
        return None;
    }
    let is_negative = *unscaled.first()? >= 0x80;
    let sign = if is_negative { "-" } else { "" };
    let digits = magnitude(unscaled, is_negative);
    Some(match usize::try_from(scale) {
        Ok(0) => format!("{sign}{digits}"),
        Ok(scale) => {
            let padded = format!("{digits:0>width$}", width = scale + 1);
            let (whole, fraction) = padded.split_at(padded.len() - scale);
            format!("{sign}{whole}.{fraction}")
        }
        Err(_) => format!("{sign}{digits}E+{}", -scale),
    })
}

/// The decimal digits of an integer's absolute value.
fn magnitude(bytes: &[u8], is_negative: bool) -> String {
    const BASE: u64 = 1_000_000_000_000_000;
    // Groups of 15 digits, the least significant first.
    let mut groups = vec![0];
    let mut multiply_and_add = |factor: u64, mut carry: u64| {
        for group in &mut groups {
            let sum = *group * factor + carry;
            (*group, carry) = (sum % BASE, sum / BASE);
        }
        groups.extend((carry > 0).then_some(carry));
    };
    for &byte in bytes {
        multiply_and_add(256, u64::from(if is_negative { !byte } else { byte }));
    }
    multiply_and_add(1, is_negative.into());
    let mut digits = groups.pop().unwrap_or_default().to_string();
    digits.extend(groups.iter().rev().map(|group| format!("{group:015}")));
    digits
}
