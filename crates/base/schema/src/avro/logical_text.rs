//! Reads the texts of logical types. A value that would have to be rounded is refused.

use super::Type;
use super::logical::{Logical, SECONDS_PER_DAY, Unit};
use crate::encoder::put_zigzag;
use crate::json::Json;
use crate::limits::{DECIMAL_BYTES_MAX, DECIMAL_SCALE_MAX};

/// The digits that survive a JSON number's way through a `double`.
const NUMBER_DIGITS_MAX: u32 = 15;

impl Logical {
    pub(super) const fn takes_numbers(self) -> bool {
        matches!(self, Self::Decimal { precision: ..=NUMBER_DIGITS_MAX, .. })
    }

    /// The inverse of `show_integer`.
    pub(super) fn read_integer(self, text: &str) -> Option<i64> {
        match self {
            Self::Date => {
                Some(units(&format!("{text}T00:00:00Z"), Unit::Millis)? / 1_000 / SECONDS_PER_DAY)
            }
            Self::Time(unit) => units(&format!("1970-01-01T{text}Z"), unit),
            Self::Timestamp(unit) => units(text, unit),
            Self::LocalTimestamp(unit) => units(&format!("{text}Z"), unit),
            _ => None,
        }
    }

    /// The inverse of `show_bytes`. A short decimal may also be a number.
    pub(super) fn read_bytes(self, value: &Json<'_>, base: &Type) -> Option<Vec<u8>> {
        let number = value
            .as_number()
            .filter(|_| self.takes_numbers())
            .map(|number| number.to_f64().to_string());
        let text = value.as_str().or(number.as_deref())?;
        match self {
            Self::Decimal { precision, scale } => {
                let size = if let Type::Fixed(_, size) = base { *size as usize } else { 0 };
                unscaled(text, scale as usize, precision as usize, size)
            }
            Self::BigDecimal => {
                let scale = text.split_once('.').map_or(0, |(_, fraction)| fraction.len());
                let bytes = unscaled(text, scale, usize::MAX, 0)?;
                let mut out = Vec::new();
                put_zigzag(&mut out, bytes.len() as i64);
                out.extend(bytes);
                put_zigzag(&mut out, scale as i64);
                Some(out)
            }
            Self::Uuid => {
                let digits = Some(text.replace('-', ""))
                    .filter(|digits| digits.len() == 32 && !digits.starts_with('+'))?;
                Some(u128::from_str_radix(&digits, 16).ok()?.to_be_bytes().into())
            }
            Self::Duration => {
                let (months, rest) = text.strip_prefix('P')?.strip_suffix('S')?.split_once('M')?;
                let (days, seconds) = rest.split_once("DT")?;
                let parts = [months, days, &digits(seconds, 3)?]
                    .map(|part| part.parse().ok().map(u32::to_le_bytes));
                Some(parts.into_iter().collect::<Option<Vec<_>>>()?.concat())
            }
            _ => None,
        }
    }
}

/// The units since 1970 of a time in RFC 3339 form.
fn units(text: &str, unit: Unit) -> Option<i64> {
    let time: prost_types::Timestamp = text.parse().ok()?;
    let nanos = i128::from(time.seconds) * 1_000_000_000 + i128::from(time.nanos);
    let size = i128::from(1_000_000_000 / unit.per_second());
    (nanos / size).try_into().ok().filter(|_| nanos % size == 0)
}

/// The digits of an unsigned decimal, times ten to the power of `scale`.
fn digits(text: &str, scale: usize) -> Option<String> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    let fraction = fraction.trim_end_matches('0');
    let fits = !whole.is_empty() && fraction.len() <= scale && scale as u64 <= DECIMAL_SCALE_MAX;
    fits.then(|| format!("{whole}{fraction:0<scale$}"))
        .filter(|digits| digits.bytes().all(|digit| digit.is_ascii_digit()))
}

/// A decimal's unscaled value in at least `size` bytes: big-endian, in two's complement.
fn unscaled(text: &str, scale: usize, precision: usize, size: usize) -> Option<Vec<u8>> {
    let (sign, magnitude) = text.strip_prefix('-').map_or((1, text), |magnitude| (-1, magnitude));
    let digits = digits(magnitude, scale)?;
    let digits = digits.trim_start_matches('0');
    let room = size.max(digits.len() / 2 + 1);
    if digits.len() > precision || room > DECIMAL_BYTES_MAX {
        return None;
    }
    let mut bytes = vec![0_u8; room];
    for digit in digits.bytes() {
        let mut carry = sign * i32::from(digit - b'0');
        for byte in bytes.iter_mut().rev() {
            carry += i32::from(*byte) * 10;
            *byte = carry as u8;
            carry >>= 8;
        }
    }
    while bytes.len() > size && matches!(bytes[..], [0, 0..0x80, ..] | [0xff, 0x80..=0xff, ..]) {
        bytes.remove(0);
    }
    Some(bytes)
}
