//! Protobuf schemas, descriptors, verdicts and payloads.

use tidelog_schema::{Dependency, Schema};
use tidelog_types::schema::{Compatibility, SchemaFormat::Protobuf};

use crate::{assert_payload, assert_refused, assert_verdicts, parse};

pub(crate) const ORDER: &str = r#"syntax = "proto3";
package shop;
import "google/protobuf/timestamp.proto";
import "confluent/meta.proto";
option java_package = "com.shop";
message Order { // A comment.
  int64 order_id = 1 [(confluent.field_meta) = { tags: ["PII"], params: { key: "a" value: "b" } }];
  message Before {}
  map<string, sint32> counts = 2;
  message After { bool ok = 1; }
  repeated State states = 3 [packed = false, json_name = "s"];
  oneof payment { string card = 4; bytes token = 5; }
  optional google.protobuf.Timestamp at = 6;
  Order next = 7;
  reserved 10 to 12, 100 to max; reserved "old";
}
enum State { NEW = 0; PAID = 1 [deprecated = true]; reserved 5 to 6; }
service Orders { rpc Watch(Order) returns (stream Order); }
"#;

pub(crate) const LEGACY: &str = r#"import "google/protobuf/descriptor.proto";
extend google.protobuf.MessageOptions { optional double weight = 50000; }
message A {
  option (weight) = -1.5;
  required string s = 1 [default = "a\"\né"];
  optional bytes b = 2 [default = "\xff\""];
  optional float f = 3 [default = 1e10];
  repeated group G = 4 { optional int32 x = 5 [default = -1]; }
  optional double d = 6 [default = -inf];
  extensions 100 to 199;
}
"#;

pub(crate) const PAYLOAD: &[u8] =
    b"\0\x1a\x02\x01\x07\x08\x05\x12\x05\x0a\x01a\x10\x03\x22\x01c\x2a\x01\xff\x32\x02\x08\x3c\x48\x01";

#[test]
fn source_and_descriptor_are_the_same_schema() {
    for text in [ORDER, LEGACY] {
        let source = parse(Protobuf, text);
        assert_eq!(source.text(), text);
        let descriptor = parse(Protobuf, &source.serialized());
        assert_eq!(descriptor.normalized(), source.normalized());
        assert_eq!(parse(Protobuf, descriptor.text()).normalized(), source.normalized());
        assert_eq!(parse(Protobuf, &source.pretty()).normalized(), source.normalized());
    }
    assert!(parse(Protobuf, ORDER).pretty().contains(r#"tags: "PII""#));
    assert!(parse(Protobuf, LEGACY).pretty().contains("option (weight) = -1.5;"));
}

#[test]
fn an_explicit_map_entry_is_a_map() {
    let explicit = "syntax = 'proto3'; message A { repeated MEntry m = 1;
        message MEntry { option map_entry = true; string key = 1; int32 value = 2; } }";
    let plain = "syntax = 'proto3'; message A { map<string, int32> m = 1; }";
    assert_eq!(parse(Protobuf, explicit).normalized(), parse(Protobuf, plain).normalized());
}

#[test]
fn fields_must_keep_their_encoding() {
    let (scalar, kind) = ("FIELD_SCALAR_KIND_CHANGED", "FIELD_KIND_CHANGED");
    let (named, label) = ("FIELD_NAMED_TYPE_CHANGED", "FIELD_NUMERIC_LABEL_CHANGED");
    let (one, two) = ("oneof o { bool a = 1; }", "oneof o { bool a = 1; bool b = 2; }");
    let rows = [
        ["int32 a = 1;", "uint64 b = 1; string c = 2;", "", ""],
        ["string a = 1;", "repeated bytes a = 1;", "", ""],
        ["int32 a = 1;", "enum E { X = 0; } E a = 1;", "", ""],
        ["int32 a = 1;", "sint32 a = 1;", scalar, scalar],
        ["bytes a = 1;", "A a = 1;", kind, kind],
        ["message B {} A a = 1;", "message B {} B a = 1;", named, named],
        ["optional int32 a = 1;", "repeated int32 a = 1;", label, label],
        ["map<string, int32> a = 1;", "map<string, float> b = 1;", scalar, scalar],
        ["", "message B {}", "", "MESSAGE_REMOVED"],
        [one, two, "", "ONEOF_FIELD_REMOVED"],
        [two, "", "", ""],
        ["bool a = 1;", one, "", ""],
        ["bool a = 1; bool b = 2;", two, "MULTIPLE_FIELDS_MOVED_TO_ONEOF", ""],
        ["oneof o { bool a = 1; } bool b = 2;", two, "FIELD_MOVED_TO_EXISTING_ONEOF", ""],
    ];
    assert_verdicts(
        |it| parse(Protobuf, &format!("syntax = 'proto3'; message A {{ {it} }}")),
        &rows,
    );
    let required = "message A { required bool a = 1; }";
    let rows = [
        ["message A {}", required, "REQUIRED_FIELD_ADDED", "REQUIRED_FIELD_REMOVED"],
        ["package a;", "package b;", "PACKAGE_CHANGED", "PACKAGE_CHANGED"],
    ];
    assert_verdicts(|text| parse(Protobuf, text), &rows);
}

#[test]
fn imported_messages_are_compared_too() {
    let text = "import 'b.proto'; message A { optional B b = 1; }";
    let with = |text: &str, kind| {
        let imported =
            Dependency::new("b.proto", format!("message B {{ optional {kind} x = 1; }}"));
        Schema::parse(Protobuf, text, &[imported]).unwrap()
    };
    let new = with(&with(text, "string").serialized(), "string");
    assert_eq!(new.check(&with(text, "int32"), Compatibility::Backward)[0].path, "A.b.x");
    assert_refused(Protobuf, text, r#"import "b.proto" not found"#);
}

#[test]
fn the_common_types_of_google_and_confluent_are_built_in() {
    let google = "calendar_period color date datetime dayofweek decimal expr fraction interval \
                  latlng money month phone_number postal_address quaternion timeofday";
    let confluent =
        ["type/decimal", "types/decimal", "type/variant"].map(|it| format!("confluent/{it}"));
    for path in google.split(' ').map(|it| format!("google/type/{it}")).chain(confluent) {
        parse(Protobuf, &format!("import '{path}.proto';"));
    }
}

#[test]
fn invalid_schemas_are_refused_with_the_line() {
    assert_refused(Protobuf, "/*\n*/ message A {\n optional int32 = 1; }", "line 3");
    assert_refused(Protobuf, "message A {\n optional B b = 1; }", "line 2");
    assert_refused(Protobuf, "hello", "neither .proto source nor");
    assert_refused(Protobuf, " ", "empty");
    assert_refused(Protobuf, "package google.protobuf; message FileOptions {}", "built in");
}

#[test]
fn a_payload_is_decoded_as_the_message_that_its_indexes_name() {
    let schema = parse(Protobuf, &parse(Protobuf, ORDER).serialized());
    assert_eq!(
        schema.decode(PAYLOAD).unwrap(),
        r#"{"order_id":"5","counts":{"a":-2},"states":["PAID",7],"token":"/w==","at":"1970-01-01T00:01:00Z"}"#
    );
    assert_eq!(schema.decode(b"\x04\x00\x04\x08\x01").unwrap(), r#"{"ok":true}"#);
    assert_payload(&schema, b"", "ends before");
    assert_payload(&schema, b"\x02\x02", "no message with index 1");
    assert_payload(&schema, b"\0\x3a\x03\x22\x01\xff", "field next.card: the text is not valid");
    assert_payload(&schema, b"\0\x20\x01", "expected wire type 2");
    assert_payload(&schema, &[PAYLOAD, b"\0"].concat(), "field number");
    let legacy = parse(Protobuf, LEGACY);
    assert_eq!(legacy.decode(b"\0\x0a\0\x23\x28\x01\x24").unwrap(), r#"{"s":"","g":[{"x":1}]}"#);
    assert_payload(&legacy, b"\0", "field s: the field is required");
}

#[test]
fn message_indexes_may_or_may_not_count_map_entries() {
    let source = "syntax = 'proto3'; message Outer { map<string, int32> m = 1;
        message A { bool a = 1; } message B { string b = 1; } message C { string c = 2; } }";
    for text in [source, &parse(Protobuf, source).serialized()] {
        let schema = parse(Protobuf, text);
        let decode =
            |index: u8, message: &[u8]| schema.decode(&[&[4, 0, 2 * index], message].concat());
        for (position, message, expected) in [
            (0, &b"\x08\x01"[..], r#"{"a":true}"#),
            (1, b"\x0a\x01x", r#"{"b":"x"}"#),
            (2, b"\x12\x01x", r#"{"c":"x"}"#),
        ] {
            assert_eq!(decode(position, message).unwrap(), expected);
            assert_eq!(decode(position + 1, message).unwrap(), expected);
        }
        assert!(decode(1, b"\x0d\0\0\0\0").unwrap_err().to_string().starts_with("field a:"));
        assert!(decode(4, b"").unwrap_err().to_string().contains("no message with index 4"));
    }
}

#[test]
fn a_valid_payload_is_decoded_even_if_it_has_no_proto3_json_form() {
    let schema = parse(
        Protobuf,
        "syntax = 'proto3';
        import 'google/protobuf/any.proto'; import 'google/protobuf/timestamp.proto';
        message A { google.protobuf.Any any = 1; google.protobuf.Timestamp at = 2; }",
    );
    for (payload, json) in [
        (
            &b"\0\x0a\x09\x0a\x03x/B\x12\x02\x08\x01"[..],
            r#"{"any":{"type_url":"x/B","value":"CAE="}}"#,
        ),
        // Validation does not look inside an `Any`, so unpacking it would escape the depth limit.
        (b"\0\x0a\x09\x0a\x03x/A\x12\x02\x0a\0", r#"{"any":{"type_url":"x/A","value":"CgA="}}"#),
        (b"\0\x12\x07\x08\x80\x80\x80\x80\x80\x40", r#"{"at":{"seconds":"2199023255552"}}"#),
    ] {
        assert_eq!(schema.decode(payload).unwrap(), json);
    }
}
