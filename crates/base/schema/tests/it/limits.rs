//! Input at and beyond the limits. A test's thread has a stack of 2 MiB.

use base64::prelude::{BASE64_STANDARD, Engine};
use tidelog_schema::{DEPTH_MAX, Dependency, Schema};
use tidelog_types::schema::SchemaFormat::{Avro, Json, Protobuf};
use tidelog_types::schema::{Compatibility, SCHEMA_BYTES_MAX, SchemaFormat};

use crate::{assert_payload, assert_refused, parse};

fn nest(open: &str, inner: &str, close: &str, depth: usize) -> String {
    format!("{}{inner}{}", open.repeat(depth), close.repeat(depth))
}

fn list(count: usize, item: impl Fn(usize) -> String) -> String {
    (0..count).map(item).collect::<Vec<_>>().join(",")
}

/// Wraps `inner` in length-delimited fields, innermost first.
fn wrap(inner: &[u8], tags: impl IntoIterator<Item = u32>) -> Vec<u8> {
    tags.into_iter().fold(inner.to_vec(), |inner, number| {
        let mut outer = Vec::new();
        prost::encoding::bytes::encode(number, &inner, &mut outer);
        outer
    })
}

/// A JSON schema of `count` definitions, each of which refers to the next as `NEXT`.
fn chain(count: usize, body: &str, last: &str) -> Schema {
    let next = |i: usize| format!(r##"{{"$ref":"#/d/{}"}}"##, i + 1);
    let definitions = list(count, |i| body.replace("NEXT", &next(i)));
    parse(Json, &format!(r##"{{"$ref":"#/d/0","d":[{definitions},{last}]}}"##))
}

#[test]
fn oversized_schemas_are_refused() {
    for &format in SchemaFormat::ALL {
        assert_refused(format, &" ".repeat(SCHEMA_BYTES_MAX + 1), "the limit is");
    }
    assert_refused(Protobuf, &";".repeat(40_000), "declarations");
    assert_refused(Protobuf, &format!("package {};", "a".repeat(600)), "longer than");
    assert_refused(Json, r#"{"pattern":"((a{99}){99}){99}"}"#, "not supported");
}

#[test]
fn schemas_may_nest_up_to_the_limit() {
    for (format, open, inner, close, limit) in [
        (Avro, r#"["null",{"type":"array","items":"#, r#""int""#, "}]", DEPTH_MAX),
        (Json, r#"{"properties":{"a":"#, "{}", "}}", DEPTH_MAX),
        (Protobuf, "message A {", "optional int32 a = 1;", "}", 32),
    ] {
        let schema = parse(format, &nest(open, inner, close, limit));
        assert_eq!(parse(format, &schema.serialized()).check(&schema, Compatibility::Full), []);
        assert_refused(format, &nest(open, inner, close, limit + 1), "levels deep");
        assert_refused(format, &nest(open, inner, close, 20_000), "levels deep");
    }
    assert_refused(Protobuf, &format!("option (a){} = 1;", ".b".repeat(9999)), "levels deep");
    let descriptor = wrap(b"", std::iter::repeat_n(3, 500).chain([4]));
    assert_refused(Protobuf, &BASE64_STANDARD.encode(descriptor), "levels deep");
}

#[test]
fn a_deep_option_in_a_descriptor_is_refused() {
    let text = "import 'google/protobuf/descriptor.proto'; message A { optional A a = 1; }
        extend google.protobuf.FileOptions { optional A a = 5000; }";
    let file = BASE64_STANDARD.decode(parse(Protobuf, text).serialized()).unwrap();
    for depth in [97, 500] {
        let option = wrap(b"", std::iter::repeat_n(1, depth).chain([5000, 8]));
        assert_refused(Protobuf, &BASE64_STANDARD.encode([&file[..], &option].concat()), "");
    }
}

#[test]
fn long_tokens_do_not_overflow_the_stack() {
    for filler in ["a", "é", "\\n", " "] {
        let long = filler.repeat(100_000);
        parse(Protobuf, &format!("// {long}\n/* {long} */ option java_package = '{long}';"));
        let option = format!("option (confluent.file_meta) = {{ doc: '{long}' }};");
        parse(Protobuf, &format!("import 'confluent/meta.proto'; {option}"));
    }
    parse(Protobuf, &format!("{}message A {{}}", " \n".repeat(200_000)));
}

#[test]
fn references_that_fan_out_are_compared_once_and_validated_within_a_budget() {
    for keyword in ["allOf", "anyOf", "oneOf"] {
        let body = format!(r#"{{"{keyword}":[NEXT,NEXT]}}"#);
        let [strings, nulls] =
            ["string", "null"].map(|it| chain(60, &body, &format!(r#"{{"type":"{it}"}}"#)));
        assert_eq!(strings.check(&strings, Compatibility::Full), []);
        assert_eq!(strings.check(&nulls, Compatibility::Full).len(), 20);
        assert_payload(&strings, if keyword == "allOf" { b"\"\"" } else { b"1" }, "limit of work");
    }
    assert_payload(&parse(Json, r##"{"not":{"$ref":"#"}}"##), b"1", "limit of work");
}

#[test]
fn long_chains_of_references_are_too_complex() {
    for body in [
        r#"{"anyOf":[NEXT,false]}"#,
        r#"{"properties":{"a":NEXT}}"#,
        r#"{"dependencies":{"a":NEXT}}"#,
        r#"{"patternProperties":{"a":NEXT}}"#,
    ] {
        let schema = chain(2000, body, "true");
        assert_eq!(schema.check(&schema, Compatibility::Full)[0].rule, "SCHEMA_TOO_COMPLEX");
        let _ = schema.validate(br#"{"a":1}"#);
    }
    let schema = parse(Avro, &avro_chain(2000));
    assert_eq!(schema.check(&schema, Compatibility::Full), []);
    let reversed =
        Schema::parse(Avro, r#""R1999""#, &[Dependency::new("R", schema.text())]).unwrap();
    assert_eq!(reversed.check(&reversed, Compatibility::Full)[0].rule, "SCHEMA_TOO_COMPLEX");
}

/// A record of records, each of which holds the previous one twice.
fn avro_chain(count: usize) -> String {
    let records = list(count, |i| {
        let previous = i.checked_sub(1).map_or("null".into(), |it| format!("R{it}"));
        let fields = list(2, |it| format!(r#"{{"name":"f{it}","type":"{previous}"}}"#));
        format!(r#"{{"name":"r{i}","type":{{"type":"record","name":"R{i}","fields":[{fields}]}}}}"#)
    });
    format!(r#"{{"type":"record","name":"All","fields":[{records}]}}"#)
}

#[test]
fn avro_values_without_bytes_are_bounded() {
    let huge = b"\xfe\xff\xff\xff\xff\xff\xff\xff\x7f";
    let nulls = parse(Avro, r#"{"type":"array","items":"null"}"#);
    assert_payload(&nulls, b"\x06\0", "");
    assert_payload(&nulls, huge, "too many values");
    assert_payload(&parse(Avro, &avro_chain(60)), b"", "too many values");
    assert_payload(&parse(Avro, r#""string""#), huge, "only 0 remain");
}

#[test]
fn payloads_may_nest_up_to_the_limit() {
    let avro =
        parse(Avro, r#"{"type":"record","name":"R","fields":[{"name":"a","type":["null","R"]}]}"#);
    let json = parse(Json, r##"{"type":["array","null"],"items":{"anyOf":[{"$ref":"#"}]}}"##);
    let protobuf = parse(Protobuf, "message A { optional A a = 1; }");
    for depth in [DEPTH_MAX, DEPTH_MAX + 1, 2000] {
        for (schema, payload) in [
            (&avro, [vec![2; depth - 1], vec![0]].concat()),
            (&json, nest("[", "", "]", depth).into_bytes()),
            (&protobuf, [vec![0], wrap(b"", vec![1; depth - 1])].concat()),
            (&protobuf, [vec![0], vec![0x13; depth - 1], vec![0x14; depth - 1]].concat()),
        ] {
            assert_payload(schema, &payload, if depth == DEPTH_MAX { "" } else { "levels deep" });
            assert_eq!(schema.decode(&payload).is_ok(), depth == DEPTH_MAX);
        }
    }
}

#[test]
fn a_short_schema_reports_the_size_of_its_patterns() {
    assert!(parse(Json, r#"{"pattern":"a{3000}"}"#).pattern_bytes() > 20_000);
    assert_eq!(parse(Json, r#"{"type":"string"}"#).pattern_bytes(), 0);
}
