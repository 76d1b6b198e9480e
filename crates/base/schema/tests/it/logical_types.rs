//! Avro's logical types: how they are shown, and which changes are compatible.

use tidelog_types::schema::SchemaFormat::Avro;

use crate::{assert_verdicts, parse};

fn logical(base: &str, name: &str) -> String {
    format!(r#"{{"type":"{base}","logicalType":"{name}"}}"#)
}

fn fixed(size: usize, name: &str, more: &str) -> String {
    format!(r#"{{"type":"fixed","name":"F","size":{size},"logicalType":"{name}"{more}}}"#)
}

fn decimal(precision: u32, scale: u32) -> String {
    format!(r#"{{"type":"bytes","logicalType":"decimal","precision":{precision},"scale":{scale}}}"#)
}

fn long(value: i64) -> Vec<u8> {
    let mut bytes = Vec::new();
    prost::encoding::encode_varint(((value << 1) ^ (value >> 63)) as u64, &mut bytes);
    bytes
}

fn shown(schema: &str, payload: &[u8]) -> String {
    parse(Avro, schema).decode(payload).unwrap().replace('"', "'")
}

#[test]
fn dates_and_times_are_shown_in_iso_8601() {
    for (base, name, value, expected) in [
        ("int", "date", 19_782, "'2024-02-29'"),
        ("int", "date", -1, "'1969-12-31'"),
        ("int", "time-millis", 45_296_789, "'12:34:56.789'"),
        ("long", "time-micros", 1, "'00:00:00.000001'"),
        ("long", "timestamp-millis", -1, "'1969-12-31T23:59:59.999Z'"),
        ("long", "timestamp-micros", 1_709_164_800_000_000, "'2024-02-29T00:00:00Z'"),
        ("long", "timestamp-nanos", i64::MIN, "'1677-09-21T00:12:43.145224192Z'"),
        ("long", "local-timestamp-millis", 1_500, "'1970-01-01T00:00:01.500'"),
        // Out of range, of the wrong type, or unknown.
        ("int", "date", i32::MAX.into(), "2147483647"),
        ("int", "time-millis", 86_400_000, "86400000"),
        ("long", "timestamp-millis", i64::MAX, "9223372036854775807"),
        ("long", "date", 1, "1"),
        ("int", "weekday", 1, "1"),
    ] {
        assert_eq!(shown(&logical(base, name), &long(value)), expected, "{name}");
    }
}

#[test]
fn decimals_are_shown_with_all_their_digits() {
    for value in [0, 5, -5, 128, -256, 10_i128.pow(15), -(10_i128.pow(30)), i128::MIN, i128::MAX] {
        assert_eq!(shown(&decimal(39, 0), &value.to_be_bytes()), format!("'{value}'"));
    }
    assert_eq!(shown(&decimal(9, 2), b"\x04\xd2"), "'12.34'");
    assert_eq!(shown(&format!("[{}]", decimal(9, 3)), b"\0\x02\xfb"), "'-0.005'");
    assert_eq!(shown(&fixed(2, "decimal", r#","precision":4"#), b"\x04\xd2"), "'1234'");
    assert_eq!(shown(&logical("bytes", "big-decimal"), b"\x04\x04\xd2\x02"), "'123.4'");
    assert_eq!(shown(&logical("bytes", "big-decimal"), b"\x02\x07\x05"), "'7E+3'");
}

#[test]
fn invalid_and_huge_decimals_are_shown_as_bytes() {
    let too_small = fixed(2, "decimal", r#","precision":5"#);
    for schema in [decimal(1, 2), decimal(0, 0), decimal(u32::MAX, u32::MAX), too_small] {
        assert_eq!(shown(&schema, b"\x04\xd2"), "'BNI='");
    }
    assert_eq!(shown(&decimal(9, 2), b""), "''");
    assert!(shown(&decimal(9_999, 2), &[0xff; 600]).starts_with("'////"));
}

#[test]
fn uuids_and_durations_are_shown_as_text() {
    let bytes = Vec::from_iter(0..16);
    assert_eq!(shown(&fixed(16, "uuid", ""), &bytes), "'00010203-0405-0607-0809-0a0b0c0d0e0f'");
    let duration = [1_u32, 2, 3_004].map(u32::to_le_bytes).concat();
    assert_eq!(shown(&fixed(12, "duration", ""), &duration), "'P1M2DT3.004S'");
}

#[test]
fn a_logical_type_may_not_change_the_meaning_of_values() {
    let mismatch = "LOGICAL_TYPE_MISMATCH";
    let (millis, micros) =
        (logical("long", "timestamp-millis"), logical("long", "timestamp-micros"));
    let in_union = |branch: &str| format!(r#"["null","double",{branch}]"#);
    let scaled = |scale| fixed(8, "decimal", &format!(r#","precision":9,"scale":{scale}"#));
    let rows = [
        [millis.as_str(), &micros, mismatch, mismatch],
        [&millis, &logical("long", "local-timestamp-millis"), mismatch, mismatch],
        [&logical("int", "date"), &millis, mismatch, mismatch],
        [&in_union(&millis), &in_union(&micros), mismatch, mismatch],
        [&decimal(9, 2), &decimal(9, 3), mismatch, mismatch],
        [&scaled(2), &scaled(3), mismatch, mismatch],
        [&decimal(9, 2), &decimal(12, 2), "", mismatch],
        [r#""long""#, &millis, "", ""],
        [&logical("long", "other"), &millis, "", ""],
    ];
    assert_verdicts(|text| parse(Avro, text), &rows);
}
