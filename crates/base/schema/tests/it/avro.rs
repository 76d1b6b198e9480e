//! Avro schemas, verdicts and payloads.

use tidelog_schema::{Dependency, Schema};
use tidelog_types::schema::{Compatibility, SchemaFormat::Avro};

use crate::{assert_payload, assert_refused, assert_verdicts, parse};

pub(crate) const ORDER: &str = r#"{"type":"record","name":"Order","namespace":"shop","fields":[
    {"name":"id","type":"long"}, {"name":"note","type":["null","string"],"default":null},
    {"name":"state","type":{"type":"enum","name":"State","symbols":["NEW","PAID"]}},
    {"name":"prices","type":{"type":"map","values":{"type":"array","items":"float"}}},
    {"name":"hash","type":{"type":"fixed","name":"Hash","size":2}},
    {"name":"next","type":["null","Order"]}]}"#;

pub(crate) const PAYLOAD: &[u8] = b"\x03\x02\x04hi\x02\x02\x02a\x01\x08\0\0\xc0\x3f\0\0\xff\0\0";

fn record(fields: &str) -> String {
    format!(r#"{{"type":"record","name":"R","fields":[{fields}]}}"#)
}

#[test]
fn types_resolve_as_the_specification_says() {
    let (mismatch, branch) = ("TYPE_MISMATCH", "MISSING_UNION_BRANCH");
    let one = r#"{"type":"enum","name":"E","symbols":["A"]}"#;
    let two = r#"{"type":"enum","name":"E","symbols":["A","B"]}"#;
    let fixed = r#"{"type":"fixed","name":"F","size":1}"#;
    let rows = [
        [r#""int""#, r#""long""#, "", mismatch],
        [r#""double""#, r#""float""#, mismatch, ""],
        [r#""string""#, r#""bytes""#, "", ""],
        [r#""int""#, r#"["null","long"]"#, "", mismatch],
        [r#"["null","int"]"#, r#"["int","string","null"]"#, "", branch],
        [r#"{"type":"map","values":"int"}"#, r#"{"type":"map","values":"long"}"#, "", mismatch],
        [one, two, "", "MISSING_ENUM_SYMBOLS"],
        [two, r#"{"type":"enum","name":"other.E","symbols":["A"],"default":"A"}"#, "", ""],
        [one, r#"{"type":"enum","name":"G","aliases":["E"],"symbols":["A"]}"#, "", "NAME_MISMATCH"],
        [fixed, &fixed.replace('1', "2"), "FIXED_SIZE_MISMATCH", "FIXED_SIZE_MISMATCH"],
        [ORDER, &ORDER.replace("float", "double"), "", mismatch],
    ];
    assert_verdicts(|text| parse(Avro, text), &rows);
}

#[test]
fn a_field_that_the_writer_lacks_needs_a_default() {
    let (field, missing) = (r#"{"name":"a","type":"int"}"#, "READER_FIELD_MISSING_DEFAULT_VALUE");
    let rows = [
        ["", field, missing, ""],
        ["", r#"{"name":"a","type":"int","default":0}"#, "", ""],
        [field, r#"{"name":"b","type":"int","aliases":["a"]}"#, "", missing],
    ];
    assert_verdicts(|fields| parse(Avro, &record(fields)), &rows);
}

#[test]
fn a_refusal_names_a_field_inside_a_union_and_a_reference() {
    let outer = r#"{"type":"record","name":"O","fields":[{"name":"in","type":["null","R"]}]}"#;
    let with = |it| Schema::parse(Avro, outer, &[Dependency::new("R", record(it))]).unwrap();
    let found = with(r#"{"name":"a","type":"int"}"#).check(&with(""), Compatibility::Backward);
    assert_eq!(
        found[0].to_string(),
        "in.a: READER_FIELD_MISSING_DEFAULT_VALUE: not backward compatible: the field has no \
         default in the new schema and is missing in the earlier schema; give the field a default"
    );
    assert_refused(Avro, outer, r#"field "in": unknown type "R""#);
}

#[test]
fn normalization_ignores_only_spelling() {
    let normalized = |text: &str| parse(Avro, text).normalized().to_owned();
    let respelled = ORDER
        .replace(r#""name":"Order","namespace":"shop""#, r#""name" : "shop.Order""#)
        .replace(r#""name":"id","type":"long""#, r#""type":{"type":"long"},"name":"id""#);
    assert_eq!(normalized(&respelled), normalized(ORDER));
    for other in ["", r#","default":null,"doc":"x""#, r#","default":null,"aliases":["x"]"#] {
        assert_ne!(normalized(&ORDER.replace(r#","default":null"#, other)), normalized(ORDER));
    }
    let schema = parse(Avro, r#"{ "type": "int", "doc": "a \" {b}", "x": [] }"#);
    assert_eq!(schema.text(), r#"{"type":"int","doc":"a \" {b}","x":[]}"#);
    assert_eq!(
        schema.pretty(),
        "{\n  \"type\": \"int\",\n  \"doc\": \"a \\\" {b}\",\n  \"x\": []\n}"
    );
}

#[test]
fn invalid_schemas_are_refused_with_the_cause() {
    assert_refused(Avro, "{", "invalid JSON: EOF while parsing an object at line 1 column 1");
    assert_refused(Avro, r#"["int","int"]"#, "contains int twice");
    assert_refused(Avro, r#"["int",["long"]]"#, "cannot directly contain");
    assert_refused(Avro, &record(r#"{"name":"1a","type":"int"}"#), "invalid name");
    assert_refused(Avro, &ORDER.replace("Hash", "State"), "defined twice");
}

#[test]
fn a_payload_is_decoded_and_must_be_complete() {
    let schema = parse(Avro, ORDER);
    assert_eq!(
        schema.decode(PAYLOAD).unwrap(),
        r#"{"id":-2,"note":"hi","state":"PAID","prices":{"a":[1.5]},"hash":"/wA=","next":null}"#
    );
    assert!((0..PAYLOAD.len()).all(|end| schema.validate(&PAYLOAD[..end]).is_err()));
    assert_payload(&schema, &[PAYLOAD, b"x"].concat(), "1 trailing bytes");
    assert_payload(&schema, b"\0\x04", "field note: there is no union branch with index 2");
    assert_payload(&schema, b"\0\x02\x02\xff", "UTF-8");
    assert_payload(&parse(Avro, r#""int""#), b"\xff\xff\xff\xff\x7f", "does not fit");
}

#[test]
fn a_schema_of_only_bytes_has_no_length() {
    for text in [r#""bytes""#, r#"{"type":"bytes","doc":""}"#] {
        assert_eq!(parse(Avro, text).decode(b"hello").unwrap(), r#""aGVsbG8=""#);
        assert_payload(&parse(Avro, text), b"", "");
    }
    assert_eq!(parse(Avro, r#"["bytes"]"#).decode(b"\0\x04hi").unwrap(), r#""aGk=""#);
}

fn with_default(kind: &str, default: &str) -> String {
    record(&format!("{{'name':'a','type':{kind},'default':{default}}}")).replace('\'', "\"")
}

#[test]
fn a_new_schema_needs_valid_defaults() {
    let point = "{'type':'record','name':'P','fields':[
        {'name':'x','type':'int'},{'name':'y','type':'int','default':0}]}";
    for [kind, valid, invalid] in [
        ["'string'", "''", "null"],
        ["'boolean'", "true", "'true'"],
        ["'int'", "-2147483648", "2147483648"],
        ["'long'", "2147483648", "1.5"],
        ["'double'", "'NaN'", "'none'"],
        ["'bytes'", "'ÿ'", "0"],
        ["{'type':'int','logicalType':'date'}", "0", "'1970-01-01'"],
        ["['null','string']", "'any branch'", "1"],
        ["{'type':'enum','name':'E','symbols':['A']}", "'A'", "'B'"],
        ["{'type':'array','items':'R'}", "[{'a':[{}]}]", "[{'a':[1]}]"],
        ["{'type':'map','values':'int'}", "{'k':1}", "{'k':'1'}"],
        [point, "{'x':1}", "{'y':1}"],
    ] {
        assert_eq!(parse(Avro, &with_default(kind, valid)).check_new(), Ok(()));
        let error = parse(Avro, &with_default(kind, invalid)).check_new().unwrap_err().to_string();
        assert!(error.starts_with("field \"a\": the default") && error.contains("not a valid"));
    }
}

#[test]
fn a_stored_schema_with_an_invalid_default_still_works() {
    let stored = with_default("'string'", "null");
    assert_eq!(parse(Avro, &stored).decode(b"\x02x").unwrap(), r#"{"a":"x"}"#);
    let referring = Schema::parse(Avro, r#"["R"]"#, &[Dependency::new("R", stored)]).unwrap();
    assert_eq!(referring.check_new(), Ok(()));
}

#[test]
fn the_check_of_a_default_is_bounded() {
    let twins = "['R',{'type':'record','name':'S','fields':[{'name':'a','type':['R','S']}]}]";
    let default = format!("{}1{}", "{'a':".repeat(60), "}".repeat(60));
    let error = parse(Avro, &with_default(twins, &default)).check_new().unwrap_err();
    assert!(error.to_string().contains("too complex"), "{error}");
}
