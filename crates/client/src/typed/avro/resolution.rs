//! Converts a value from its writer's schema to the reader's, by the rules of the Avro specification.
//!
//! The resolution in `apache-avro` chooses a union's branch by its shape and ignores aliases, and so can
//! return a different value without an error. This one also bounds the work for malformed bytes.

use std::mem::discriminant;

use apache_avro::Schema;
use apache_avro::schema::{
    Aliases, EnumSchema, FixedSchema, InnerDecimalSchema, Name, RecordField, RecordSchema,
    UuidSchema,
};
use apache_avro::types::Value;
use apache_avro::writer::datum::GenericDatumWriter;

use super::Parsed;
use crate::BoxError;

const DEPTH_MAX: u32 = 128;
/// How many items of arrays a value may have in addition to one per byte. A `null` takes no bytes.
const EMPTY_ITEMS_MAX: usize = 1 << 20;

/// How a schema is encoded, whatever its logical type.
#[derive(Clone, Copy)]
enum Encoding<'a> {
    Null,
    Boolean,
    Int,
    Long,
    Float,
    Double,
    Bytes,
    String,
    Array(&'a Schema),
    Map(&'a Schema),
    Union(&'a [Schema]),
    Record(&'a RecordSchema),
    Enum(&'a EnumSchema),
    Fixed(&'a FixedSchema),
}

/// A schema, with the definitions of the names in it.
#[derive(Clone, Copy)]
struct Side<'a> {
    schema: &'a Schema,
    parsed: &'a Parsed,
}

impl<'a> Side<'a> {
    /// Returns another schema of the same side.
    fn at(self, schema: &'a Schema) -> Self {
        match schema {
            Schema::Ref { name } => Self { schema: &self.parsed.names[name], ..self },
            _ => Self { schema, ..self },
        }
    }

    fn encoding(self) -> Encoding<'a> {
        match self.schema {
            Schema::Null => Encoding::Null,
            Schema::Boolean => Encoding::Boolean,
            Schema::Int | Schema::Date | Schema::TimeMillis => Encoding::Int,
            Schema::Long
            | Schema::TimeMicros
            | Schema::TimestampMillis
            | Schema::TimestampMicros
            | Schema::TimestampNanos
            | Schema::LocalTimestampMillis
            | Schema::LocalTimestampMicros
            | Schema::LocalTimestampNanos => Encoding::Long,
            Schema::Float => Encoding::Float,
            Schema::Double => Encoding::Double,
            Schema::Bytes | Schema::BigDecimal | Schema::Uuid(UuidSchema::Bytes) => Encoding::Bytes,
            Schema::String | Schema::Uuid(UuidSchema::String) => Encoding::String,
            Schema::Decimal(decimal) => match &decimal.inner {
                InnerDecimalSchema::Bytes => Encoding::Bytes,
                InnerDecimalSchema::Fixed(fixed) => Encoding::Fixed(fixed),
            },
            Schema::Fixed(fixed)
            | Schema::Duration(fixed)
            | Schema::Uuid(UuidSchema::Fixed(fixed)) => Encoding::Fixed(fixed),
            Schema::Array(array) => Encoding::Array(&array.items),
            Schema::Map(map) => Encoding::Map(&map.types),
            Schema::Union(union) => Encoding::Union(union.variants()),
            Schema::Record(record) => Encoding::Record(record),
            Schema::Enum(symbols) => Encoding::Enum(symbols),
            Schema::Ref { .. } => self.at(self.schema).encoding(),
        }
    }

    /// Returns whether `reader` is the same type, apart from what either contains.
    fn matches(self, reader: Side<'_>) -> bool {
        let is_named = |name: &Name, own: &Name, aliases: &Aliases| {
            name.name() == own.name() || aliases.iter().flatten().any(|it| it.name() == name.name())
        };
        match (self.encoding(), reader.encoding()) {
            (Encoding::Record(a), Encoding::Record(b)) => is_named(&a.name, &b.name, &b.aliases),
            (Encoding::Enum(a), Encoding::Enum(b)) => is_named(&a.name, &b.name, &b.aliases),
            (Encoding::Fixed(a), Encoding::Fixed(b)) => {
                a.size == b.size && is_named(&a.name, &b.name, &b.aliases)
            }
            (a, b) => discriminant(&a) == discriminant(&b),
        }
    }

    fn promotes_to(self, reader: Side<'_>) -> bool {
        use Encoding::{Bytes, Double, Float, Int, Long, String};
        matches!(
            (self.encoding(), reader.encoding()),
            (Int, Long)
                | (Int | Long, Float)
                | (Int | Long | Float, Double)
                | (Bytes, String)
                | (String, Bytes)
        )
    }

    /// Returns whether the same bytes mean something else to `reader`, such as another unit of time.
    fn differs_in_unit(self, reader: Side<'_>) -> bool {
        let is_plain = |schema: &Schema| {
            use Schema::{Bytes, Double, Fixed, Float, Int, Long, String};
            matches!(schema, Int | Long | Float | Double | Bytes | String | Fixed(_))
        };
        match (self.schema, reader.schema) {
            (Schema::Decimal(a), Schema::Decimal(b)) => a.scale != b.scale,
            (a, b) => !is_plain(a) && !is_plain(b) && discriminant(a) != discriminant(b),
        }
    }

    fn describe(self) -> String {
        self.schema.name().map_or_else(|| self.schema.to_string(), Name::to_string)
    }
}

/// Returns the encoding in the schema of `reader` for a value that `writer` has encoded.
pub(super) fn resolve(writer: &Parsed, reader: &Parsed, bytes: &[u8]) -> Result<Vec<u8>, BoxError> {
    let [writer, reader] = [writer, reader].map(|parsed| Side { schema: &parsed.schema, parsed });
    let mut input = Input { bytes, items_left: bytes.len() + EMPTY_ITEMS_MAX, depth: 0 };
    let mut out = Vec::with_capacity(bytes.len());
    input.convert(writer.at(writer.schema), reader.at(reader.schema), &mut out)?;
    match input.bytes {
        [] => Ok(out),
        _ => Err("the value is longer than its schema describes".into()),
    }
}

struct Input<'b> {
    bytes: &'b [u8],
    items_left: usize,
    depth: u32,
}

impl<'b> Input<'b> {
    fn convert(&mut self, from: Side<'_>, to: Side<'_>, out: &mut Vec<u8>) -> Result<(), BoxError> {
        let mismatch = || format!("{} cannot be read as {}", from.describe(), to.describe()).into();
        match (from.encoding(), to.encoding()) {
            (Encoding::Union(branches), _) => {
                let branch = self.choose(branches)?;
                return self.convert(from.at(branch), to, out);
            }
            (_, Encoding::Union(branches)) => {
                let find = |fits: &dyn Fn(Side<'_>) -> bool| {
                    branches.iter().position(|it| fits(to.at(it)))
                };
                // Two branches can have the same name in different namespaces.
                let index = find(&|it| from.matches(it) && from.schema.name() == it.schema.name())
                    .or_else(|| find(&|it| from.matches(it)))
                    .or_else(|| find(&|it| from.promotes_to(it)))
                    .ok_or_else(mismatch)?;
                write_long(index as i64, out);
                return self.convert(from, to.at(&branches[index]), out);
            }
            _ if !(from.matches(to) || from.promotes_to(to)) || from.differs_in_unit(to) => {
                return Err(mismatch());
            }
            (Encoding::Null, _) => {}
            (Encoding::Boolean, _) => out.extend(self.take(1)?),
            (Encoding::Int | Encoding::Long, Encoding::Float) => {
                out.extend((self.long()? as f32).to_le_bytes());
            }
            (Encoding::Int | Encoding::Long, Encoding::Double) => {
                out.extend((self.long()? as f64).to_le_bytes());
            }
            (Encoding::Int | Encoding::Long, _) => write_long(self.long()?, out),
            (Encoding::Float, Encoding::Double) => {
                out.extend(f64::from(f32::from_le_bytes(self.take(4)?.try_into()?)).to_le_bytes());
            }
            (Encoding::Float, _) => out.extend(self.take(4)?),
            (Encoding::Double, _) => out.extend(self.take(8)?),
            (Encoding::Bytes | Encoding::String, _) => self.copy_bytes(out)?,
            (Encoding::Fixed(fixed), _) => out.extend(self.take(fixed.size)?),
            (Encoding::Enum(written), Encoding::Enum(own)) => {
                let symbol = self.choose(&written.symbols)?;
                let find = |symbol: &String| own.symbols.iter().position(|it| it == symbol);
                let index = find(symbol).or_else(|| find(own.default.as_ref()?));
                let unknown = || format!("the enum {} has no symbol {symbol}", own.name);
                write_long(index.ok_or_else(unknown)? as i64, out);
            }
            (Encoding::Array(written), Encoding::Array(own)) => {
                self.convert_items(false, from.at(written), to.at(own), out)?;
            }
            (Encoding::Map(written), Encoding::Map(own)) => {
                self.convert_items(true, from.at(written), to.at(own), out)?;
            }
            (Encoding::Record(written), Encoding::Record(own)) => {
                self.convert_record((from, written), (to, own), out)?;
            }
            _ => return Err(mismatch()),
        }
        Ok(())
    }

    fn convert_record(
        &mut self,
        (from, written): (Side<'_>, &RecordSchema),
        (to, own): (Side<'_>, &RecordSchema),
        out: &mut Vec<u8>,
    ) -> Result<(), BoxError> {
        self.depth += 1;
        if self.depth > DEPTH_MAX {
            return Err(format!("the value has more than {DEPTH_MAX} nested records").into());
        }
        let mut values = vec![None; own.fields.len()];
        for field in &written.fields {
            let index = own.fields.iter().position(|it| it.name == field.name);
            let is_renamed = |it: &RecordField| {
                it.aliases.contains(&field.name)
                    && !written.fields.iter().any(|other| other.name == it.name)
            };
            let (from, mut value) = (from.at(&field.schema), Vec::new());
            match index.or_else(|| own.fields.iter().position(is_renamed)) {
                Some(index) => {
                    self.convert(from, to.at(&own.fields[index].schema), &mut value)?;
                    values[index] = Some(value);
                }
                None => self.convert(from, from, &mut value)?,
            }
        }
        for (field, value) in own.fields.iter().zip(values) {
            out.extend(value.map_or_else(|| encode_default(field, to.parsed), Ok)?);
        }
        self.depth -= 1;
        Ok(())
    }

    /// Converts the blocks of an array, or with `has_keys` of a map.
    fn convert_items(
        &mut self,
        has_keys: bool,
        from: Side<'_>,
        to: Side<'_>,
        out: &mut Vec<u8>,
    ) -> Result<(), BoxError> {
        loop {
            let header = self.long()?;
            if header < 0 {
                // The size of the block, which only helps to skip it.
                self.long()?;
            }
            let count = usize::try_from(header.unsigned_abs())?;
            self.items_left =
                self.items_left.checked_sub(count).ok_or("the value has too many items")?;
            write_long(count as i64, out);
            if count == 0 {
                return Ok(());
            }
            for _ in 0..count {
                if has_keys {
                    self.copy_bytes(out)?;
                }
                self.convert(from, to, out)?;
            }
        }
    }

    fn copy_bytes(&mut self, out: &mut Vec<u8>) -> Result<(), BoxError> {
        let length = self.long()?;
        write_long(length, out);
        out.extend(self.take(usize::try_from(length).map_err(|_| "a length is negative")?)?);
        Ok(())
    }

    /// Reads an index, and returns that branch or symbol.
    fn choose<'c, T>(&mut self, choices: &'c [T]) -> Result<&'c T, BoxError> {
        let choice = usize::try_from(self.long()?).ok().and_then(|index| choices.get(index));
        Ok(choice.ok_or("the index of a union or enum is out of range")?)
    }

    fn long(&mut self) -> Result<i64, BoxError> {
        let mut zigzag = 0;
        for shift in (0..64).step_by(7) {
            let byte = self.take(1)?[0];
            zigzag |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Ok((zigzag >> 1) as i64 ^ -((zigzag & 1) as i64));
            }
        }
        Err("a number is too long".into())
    }

    fn take(&mut self, count: usize) -> Result<&'b [u8], BoxError> {
        Ok(self.bytes.split_off(..count).ok_or("the value is shorter than its schema describes")?)
    }
}

fn write_long(value: i64, out: &mut Vec<u8>) {
    let mut zigzag = ((value << 1) ^ (value >> 63)) as u64;
    while zigzag >= 0x80 {
        out.push(zigzag as u8 | 0x80);
        zigzag >>= 7;
    }
    out.push(zigzag as u8);
}

fn encode_default(field: &RecordField, reader: &Parsed) -> Result<Vec<u8>, BoxError> {
    let missing = || format!("the value lacks the field {}, which has no default", field.name);
    let default = Value::try_from(field.default.clone().ok_or_else(missing)?)?;
    let default = default.resolve_with_names(&field.schema, &reader.names)?;
    let writer = GenericDatumWriter::builder(&field.schema).schemata(reader.all())?.build()?;
    Ok(writer.write_value_to_vec(default)?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::typed::Avro;

    fn record(name: &str, fields: &str) -> String {
        format!(r#"{{"type": "record", "name": "{name}", "fields": [{fields}]}}"#)
    }

    fn field(name: &str, schema: &str) -> String {
        format!(r#"{{"name": "{name}", "type": {schema}}}"#)
    }

    fn convert(writer: &str, reader: &str, bytes: &[u8]) -> Result<Vec<u8>, String> {
        let [writer, reader] = [writer, reader].map(|schema| Avro::new(schema).unwrap());
        resolve(&writer.0, &reader.0, bytes).map_err(|error| error.to_string())
    }

    const MILLIS: &str = r#"{"type": "long", "logicalType": "timestamp-millis"}"#;
    const NULLS: &str = r#"{"type": "array", "items": "null"}"#;

    #[test]
    fn values_keep_their_meaning() {
        let id = field("id", r#""int""#);
        let (created, deleted) = (record("Created", &id), record("Deleted", &id));
        let renamed = r#"{"name": "key", "aliases": ["id"], "type": "long", "default": 0}"#;
        let added = r#"{"name": "a", "type": ["null", "int"], "default": null},
            {"name": "b", "type": {"type": "enum", "name": "E", "symbols": ["X", "Y"]}, "default": "Y"},
            {"name": "c", "type": "E", "default": "X"}"#;
        let symbols =
            |list| format!(r#"{{"type": "enum", "name": "E", "symbols": {list}, "default": "A"}}"#);
        let map = |values| format!(r#"{{"type": "map", "values": "{values}"}}"#);
        let check = |writer: &str, reader: &str, bytes: &[u8], expected: &[u8]| {
            assert_eq!(
                convert(writer, reader, bytes).as_deref(),
                Ok(expected),
                "{writer} {reader}"
            );
        };
        check(
            &format!("[{created}, {deleted}]"),
            &format!(r#"["null", {created}, {deleted}]"#),
            &[2, 84],
            &[4, 84],
        );
        check(&created, &record("Created", renamed), &[84], &[84]);
        check(&created, &record("Created", &format!("{added}, {id}")), &[84], &[0, 2, 0, 84]);
        check(&record("Created", &format!("{added}, {id}")), &created, &[2, 9, 2, 0, 84], &[84]);
        check(MILLIS, r#""long""#, &[0x81, 1], &[0x81, 1]);
        check(r#""int""#, r#"["double", "int"]"#, &[2], &[2, 2]);
        check(r#"["null", "int"]"#, r#""float""#, &[2, 3], &(-2_f32).to_le_bytes());
        check(r#""float""#, r#""double""#, &0.5_f32.to_le_bytes(), &0.5_f64.to_le_bytes());
        check(&symbols(r#"["A", "B"]"#), &symbols(r#"["C", "A"]"#), &[2], &[2]);
        check(
            &map("string"),
            &map("bytes"),
            &[1, 8, 2, b'k', 2, b'v', 0],
            &[2, 2, b'k', 2, b'v', 0],
        );
    }

    #[test]
    fn mismatches_and_malformed_values_name_their_cause() {
        let list = record("Node", &field("next", r#"["null", "Node"]"#));
        let cases: [(&str, &str, &[u8], &str); 8] = [
            (&record("A", ""), &record("B", ""), &[], "A cannot be read as B"),
            (MILLIS, &MILLIS.replace("millis", "micros"), &[2], "cannot be read as"),
            (&record("Node", ""), &list, &[], "lacks the field next"),
            (&list, &list, &[2; 100_000], "nested records"),
            (&list, &list, &[4], "out of range"),
            (&list, &list, &[0, 0], "longer than its schema"),
            (r#""string""#, r#""string""#, &[0xfe, 0xff, 0x7f], "shorter than its schema"),
            (NULLS, NULLS, &[0xfe, 0xff, 0xff, 0x7f], "too many items"),
        ];
        for (writer, reader, bytes, cause) in cases {
            let error = convert(writer, reader, bytes).unwrap_err();
            assert!(error.contains(cause), "{error}");
        }
    }
}
