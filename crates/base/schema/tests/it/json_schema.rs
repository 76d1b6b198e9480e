//! JSON schemas, verdicts and payloads. The tables write `'` for `"`.

use tidelog_schema::{Dependency, Schema};
use tidelog_types::schema::{Compatibility, SchemaFormat::Json};

use crate::{assert_payload, assert_refused, assert_verdicts, parse};

fn schema(text: &str) -> Schema {
    let modern = "'$schema':'https://json-schema.org/draft/2020-12/schema'";
    parse(Json, &text.replace("2020", modern).replace('\'', "\""))
}

#[test]
fn a_schema_may_only_be_relaxed() {
    let (changed, undecidable) = ("TYPE_CHANGED", "UNDECIDABLE_CHANGE");
    let rows = [
        ["{'type':'integer'}", "{'type':'number'}", "", "TYPE_NARROWED"],
        ["{'type':'string'}", "{'type':['null','string']}", "", changed],
        ["{'type':'string'}", "{}", "", changed],
        ["{'type':'string'}", "{'type':'string','pattern':'a'}", "PATTERN_ADDED", ""],
        ["{'maxLength':1}", "{'maxLength':2}", "", "MAX_LENGTH_DECREASED"],
        ["{'exclusiveMinimum':1}", "{'exclusiveMinimum':2}", "EXCLUSIVE_MINIMUM_INCREASED", ""],
        ["{'multipleOf':0.1}", "{'multipleOf':0.3}", "MULTIPLE_OF_EXPANDED", ""],
        [
            "{'type':'string','enum':['a']}",
            "{'type':'string','enum':['b','a']}",
            "",
            "ENUM_ARRAY_NARROWED",
        ],
        [
            "{'oneOf':[{'const':1},{'const':2}]}",
            "{'oneOf':[{'const':2},{'const':3},{'const':1}]}",
            "",
            "SUM_TYPE_NARROWED",
        ],
        [
            "{'anyOf':[{'const':1},{'const':2}]}",
            "{'anyOf':[{'enum':[1,2]},{'const':1}]}",
            "",
            "ENUM_ARRAY_NARROWED",
        ],
        ["{'allOf':[{'const':1}]}", "{'allOf':[{'const':1},{'const':1}]}", "", ""],
        ["{'allOf':[{'const':1}]}", "{'allOf':[{'const':1},false]}", "PRODUCT_TYPE_EXTENDED", ""],
        ["{'not':{'type':'number'}}", "{'not':{'type':'integer'}}", "", "NOT_TYPE_EXTENDED"],
        ["{'items':{'type':'integer'}}", "{'items':{'type':'number'}}", "", "TYPE_NARROWED"],
        [
            "{'items':[{}]}",
            "{'items':[{},{'type':'null'}]}",
            "ITEM_ADDED_TO_OPEN_CONTENT_MODEL",
            "",
        ],
        [
            "{'if':{'const':1},'then':false}",
            "{'if':{'const':2},'then':false}",
            undecidable,
            undecidable,
        ],
    ];
    assert_verdicts(schema, &rows);
}

#[test]
fn the_content_model_decides_whether_properties_may_change() {
    let (property, closed) =
        ("'properties':{'a':{'type':'string'}}", "'additionalProperties':false");
    let removed = "PROPERTY_REMOVED_FROM_CLOSED_CONTENT_MODEL";
    let required = format!("{property},'required':['a']");
    let strings = "'additionalProperties':{'type':'string'}";
    let rows = [
        ["'title':''", property, "PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL", ""],
        [closed, &format!("{closed},{property}"), "", removed],
        [
            closed,
            &format!("{closed},{required}"),
            "REQUIRED_PROPERTY_ADDED_TO_UNOPEN_CONTENT_MODEL",
            removed,
        ],
        [property, &required, "REQUIRED_ATTRIBUTE_ADDED", ""],
        [property, &required.replace("'type'", "'default':'','type'"), "", ""],
        [strings, &format!("{strings},{property}"), "", ""],
        ["'title':''", closed, "ADDITIONAL_PROPERTIES_REMOVED", ""],
        ["2020,'unevaluatedProperties':false", &format!("{closed},{property}"), "", removed],
        [
            "'properties':{'a':{'$ref':'#'}}",
            "'properties':{'a':{'$ref':'#'}},'maxProperties':1",
            "MAX_PROPERTIES_ADDED",
            "",
        ],
    ];
    let object = |keywords: &str| schema(&format!("{{'type':'object',{keywords}}}"));
    assert_verdicts(object, &rows);
    let found = object(property).check(&object("'title':''"), Compatibility::Backward);
    assert_eq!(found[0].path, "a");
    assert!(found[0].message.contains(r#""additionalProperties": false"#));
}

#[test]
fn each_keyword_accepts_and_refuses() {
    for [text, valid, invalid, cause] in [
        ["{'type':'integer'}", "1.0", "1.5", "expected integer"],
        ["{'maximum':9007199254740992}", "'x'", "9007199254740993", "maximum"],
        ["{'minimum':1,'exclusiveMinimum':true}", "2", "1", "exclusiveMinimum"],
        ["{'multipleOf':0.01}", "19.99", "0.015", "multiple"],
        ["{'maxLength':1}", r"'\ud83d\ude00'", "'ab'", "maxLength"],
        ["{'pattern':'^a+$'}", "'aa'", "'ab'", "does not match"],
        ["{'enum':[{'a':1,'b':2}]}", "{'b':2.0,'a':1}", "{}", "enum"],
        ["{'uniqueItems':true}", "[1,'1']", "[1,1.0]", "unique"],
        ["{2020,'prefixItems':[true],'items':false}", "[1]", "[1,2]", "field 1:"],
        ["{2020,'contains':{'const':1},'maxContains':1}", "[1,2]", "[1,1]", "maxContains"],
        [
            "{'properties':{'a':{'$ref':'#'}},'required':['b']}",
            "{'b':1}",
            "{'a':{},'b':1}",
            "field a:",
        ],
        [
            "{'patternProperties':{'^x':true},'additionalProperties':false}",
            "{'x1':1}",
            "{'y':1}",
            "field y:",
        ],
        ["{'dependencies':{'a':['b']}}", "{'b':1}", "{'a':1}", "required"],
        ["{'oneOf':[{'minimum':1},{'maximum':2}]}", "3", "1", "oneOf"],
        ["{'if':{'minimum':1},'then':{'const':5}}", "0", "1", "const"],
        [
            "{2020,'anyOf':[{'properties':{'a':true}}],'unevaluatedProperties':false}",
            "{'a':1}",
            "{'b':1}",
            "field b:",
        ],
        ["true", " [] ", "[] 1", "trailing characters"],
        ["true", "[1]", "[,1]", "expected value"],
        ["true", "{'1':1}", "{1:1}", "key must be a string"],
        ["true", "1e308", "1e309", "out of range"],
        [
            "{'maximum':18446744073709551616}",
            "18446744073709551616",
            "18446744073709551617",
            "maximum",
        ],
        ["true", "[1]", "[1,]", "trailing comma"],
        ["true", "-0.1e1", "01", "invalid JSON"],
        ["true", "{'a':1}", "{'a':1,'a':2}", "twice"],
    ] {
        assert_payload(&schema(text), valid.replace('\'', "\"").as_bytes(), "");
        assert_payload(&schema(text), invalid.replace('\'', "\"").as_bytes(), cause);
    }
    assert_eq!(schema("{}").decode(br#"{ "b": 1, "a": " " }"#).unwrap(), r#"{"b":1,"a":" "}"#);
}

#[test]
fn a_reference_resolves_only_to_a_dependency() {
    let text = r#"{"$id":"urn:shop/order.json","items":{"$ref":"id.json#/definitions/a~1b"}}"#;
    assert_refused(Json, text, "not found");
    for name in ["id.json", "urn:shop/id.json"] {
        let dependency = Dependency::new(name, r#"{"definitions":{"a/b":{"type":"integer"}}}"#);
        let schema = Schema::parse(Json, text, &[dependency]).unwrap();
        assert_payload(&schema, b"[1]", "");
        assert_payload(&schema, b"[null]", "expected integer");
    }
}

#[test]
fn normalization_ignores_key_order_and_white_space() {
    let (a, b) =
        (schema("{'type': 'string', 'title':'a'}"), schema("{'title':'a','type':'string'}"));
    assert_eq!(a.normalized(), b.normalized());
    assert_ne!(a.text(), b.text());
}

#[test]
fn invalid_schemas_are_refused_with_the_cause() {
    assert_refused(Json, r#"{"properties":{"a":{"type":"int"}}}"#, r#"schema "a": unknown type"#);
    assert_refused(Json, r#"{"required":true}"#, "must be an array");
    assert_refused(Json, r#"{"pattern":"(?>a)"}"#, "not supported");
    assert_refused(Json, r##"{"$ref":"#"}"##, "cycle");
}

#[test]
fn a_reference_is_percent_decoded() {
    for (name, fragment) in [("a b", "a%20b"), ("é", "%C3%a9"), ("5%", "5%25"), ("5%", "5%")] {
        let text =
            format!(r##"{{"$ref":"#/$defs/{fragment}","$defs":{{"{name}":{{"type":"null"}}}}}}"##);
        let schema = parse(Json, &text);
        assert!(schema.validate(b"null").is_ok() && schema.validate(b"1").is_err(), "{text}");
    }
}
