//! The special JSON forms of Protobuf's well-known types. `Any` is shown as an ordinary message.

use super::decode::{Decoder, Fields, Result};
use super::model::Message;
use super::options::camel_case;
use crate::json::write_string;

impl Decoder<'_> {
    /// Returns `None` if the message has no special form, or a value that the form cannot express.
    pub(super) fn well_known(&mut self, message: &Message, fields: &Fields<'_>) -> Option<Result> {
        let name =
            message.full_name.strip_prefix("google.protobuf.").filter(|_| message.is_imported)?;
        let values = |number| fields.get(&number).map_or(&[][..], Vec::as_slice);
        let integer = |number| values(number).last().map_or(0, |it| it.bits() as i64);
        let (seconds, nanos) = (integer(1), integer(2) as i32);
        let text = match name {
            // The years 1 to 9999.
            "Timestamp" if (-62_135_596_800..253_402_300_800).contains(&seconds) => {
                (0..1_000_000_000).contains(&nanos).then_some(())?;
                prost_types::Timestamp { seconds, nanos }.to_string()
            }
            "Duration" if seconds.unsigned_abs() <= 315_576_000_000 => {
                (nanos.unsigned_abs() < 1_000_000_000).then_some(())?;
                prost_types::Duration { seconds, nanos }.to_string()
            }
            "FieldMask" => {
                let paths =
                    values(1).iter().map(|it| camel_case(&String::from_utf8_lossy(it.bytes())));
                paths.collect::<Vec<_>>().join(",")
            }
            "Value" => {
                // Field 1 is `null_value`.
                let Some((number, values)) = fields.iter().find(|it| *it.0 != 1) else {
                    self.out.push_str("null");
                    return Some(Ok(()));
                };
                return Some(self.field(&message.fields[number], values));
            }
            "Struct" | "ListValue" | "DoubleValue" | "FloatValue" | "Int64Value"
            | "UInt64Value" | "Int32Value" | "UInt32Value" | "BoolValue" | "StringValue"
            | "BytesValue" => {
                // An imported look-alike could wrap itself, and its default would never end.
                let field = message.fields.get(&1)?;
                let is_finite = field.is_repeated() || self.model.message_of(field).is_none();
                return is_finite.then(|| self.field(field, values(1)));
            }
            _ => return None,
        };
        write_string(self.out, &text);
        Some(Ok(()))
    }
}
