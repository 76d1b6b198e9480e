//! Encoding JSON. `tests/compat` reads such records with Confluent's deserializers.

use tidelog_schema::Encoder;
use tidelog_types::schema::SchemaFormat;

use crate::{assert_refused, avro, parse, protobuf};

const MONEY: &str = r#"{"type":"bytes","logicalType":"decimal","precision":6,"scale":2}"#;
const TIME: &str = r#"{"type":"long","logicalType":"timestamp-millis"}"#;

fn in_record(field: &str) -> String {
    format!(r#"{{"type":"record","name":"R","fields":[{{"name":"a","type":{field}}}]}}"#)
}

fn encode(field: &str, json: &str) -> Result<Vec<u8>, String> {
    let encoder = Encoder::new(SchemaFormat::Avro, &in_record(field), &[], None).unwrap();
    encoder.encode(json.as_bytes()).map_err(|error| error.to_string())
}

#[test]
fn decoded_json_encodes_to_the_same_value() {
    for (format, text, payload) in [
        (SchemaFormat::Avro, avro::ORDER, avro::PAYLOAD),
        (SchemaFormat::Protobuf, protobuf::ORDER, protobuf::PAYLOAD),
    ] {
        let schema = parse(format, text);
        let json = schema.decode(payload).unwrap();
        let encoded = Encoder::new(format, text, &[], None).unwrap().encode(json.as_bytes());
        assert_eq!(schema.decode(&encoded.unwrap()).unwrap(), json);
    }
}

#[test]
fn logical_types_are_read_as_they_are_shown() {
    for (base, logical, text) in [
        ("int", "date", "1969-12-31"),
        ("long", "time-micros", "23:59:59.000001"),
        ("long", "timestamp-nanos", "1960-01-02T03:04:05.000000006Z"),
        ("long", "local-timestamp-millis", "2026-01-02T03:04:05"),
        ("bytes", "big-decimal", "-123456789012345678901234567890123456789012345.60"),
        (r#"fixed","size":16,"name":"F"#, "uuid", "123e4567-e89b-12d3-a456-426614174000"),
        (r#"fixed","size":12,"name":"F"#, "duration", "P1M2DT3.040S"),
        (r#"fixed","size":4,"precision":9,"name":"F"#, "decimal", "-999999999"),
        (r#"fixed","size":1,"precision":2,"name":"F"#, "decimal", "99"),
    ] {
        let field = format!(r#"{{"type":"{base}","logicalType":"{logical}"}}"#);
        let json = format!(r#"{{"a":"{text}"}}"#);
        let payload = encode(&field, &json).unwrap();
        assert_eq!(parse(SchemaFormat::Avro, &in_record(&field)).decode(&payload).unwrap(), json);
    }
}

#[test]
fn unions_defaults_and_decimals_have_their_exact_bytes() {
    for (field, json, bytes) in [
        (MONEY, r#"{"a":1.28}"#, &b"\x04\0\x80"[..]),
        (MONEY, r#"{"a":"-1.28"}"#, b"\x02\x80"),
        (MONEY, r#"{"a":0}"#, b"\x02\0"),
        (r#"["float","long"]"#, r#"{"a":1}"#, b"\x02\x02"),
        (r#"["int","long"]"#, r#"{"a":{"long":1}}"#, b"\x02\x02"),
        (r#""bytes","default":"\u00ff""#, "{}", b"\x02\xff"),
    ] {
        assert_eq!(encode(field, json).unwrap(), bytes, "{json}");
    }
}

#[test]
fn a_value_that_would_change_is_refused_with_its_field() {
    for (field, json, cause) in [
        (MONEY, r#"{"a":1.001}"#, "field a: 1.001 is not a valid decimal(6,2)"),
        (&MONEY.replace('6', "38"), r#"{"a":1.000000000000000001}"#, "string for a decimal"),
        (MONEY, r#"{"a":10000}"#, "decimal(6,2)"),
        (TIME, r#"{"a":"2026-01-01T00:00:00.0001Z"}"#, "timestamp-millis"),
        (TIME, r#"{"a":"2026-01-01T00:00:0é"}"#, "timestamp-millis"),
        (r#""int""#, r#"{"a":2147483648}"#, "not a valid int"),
        (r#""float""#, r#"{"a":1e300}"#, "not a valid float"),
        (r#"["null","int"]"#, r#"{"a":"1"}"#, "not a valid int"),
        (r#""int""#, r#"{"a":1,"b":2}"#, "field b: the schema has no such field"),
        (r#""int""#, "{}", "field a: it is missing"),
        (r#""R","default":{}"#, "{}", "nested"),
    ] {
        let error = encode(field, json).unwrap_err();
        assert!(error.contains(cause), "{json}: {error}");
    }
}

#[test]
fn deep_values_fit_the_stack_and_ambiguous_unions_end() {
    let nested = |core: &str| format!("{}{core}{}", r#"{"a":"#.repeat(63), "}".repeat(63));
    let twin = r#"["R",{"type":"record","name":"S","fields":[{"name":"a","type":["R","S"]}]}]"#;
    assert!(encode(twin, &nested("1")).unwrap_err().contains("too complex"));
    let text = r#"syntax = "proto3"; message M { M a = 1; }"#;
    let encoder = Encoder::new(SchemaFormat::Protobuf, text, &[], None).unwrap();
    encoder.encode(nested("{}").as_bytes()).unwrap();
}

#[test]
fn mistakes_in_schema_files_are_named() {
    assert_refused(SchemaFormat::Avro, "{\n\"type\": \"int\",\n}", "trailing comma at line 3");
    let text = "syntax = \"proto3\";\r// An order.\rmessage Order {}\r";
    let error = parse(SchemaFormat::Protobuf, text).check_new().unwrap_err();
    assert!(error.to_string().contains("CR line endings"), "{error}");
}
