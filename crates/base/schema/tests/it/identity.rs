//! The texts that identify a stored schema. The registry hashes the normalized text into the
//! schema's GUID, so an expected value in this file must never change.

use tidelog_types::schema::SchemaFormat::{Avro, Json};

use crate::parse;

/// A row has a JSON value and its normalized text.
#[track_caller]
fn assert_normalized(rows: &[[&str; 2]]) {
    for [value, normalized] in rows {
        for format in [Avro, Json] {
            let schema = parse(format, &format!(r#"{{ "x": {value}, "type": "string" }}"#));
            assert_eq!(schema.normalized(), format!(r#"{{"type":"string","x":{normalized}}}"#));
            assert_eq!(schema.text(), format!(r#"{{"x":{value},"type":"string"}}"#));
        }
    }
}

#[test]
fn numbers_keep_their_normalized_text() {
    assert_normalized(&[
        ["[0,-0,-0.0,0e99999999999,1e-999]", "[0,0,0,0,0]"],
        ["[1.0,1E2,-1.5e+1,0.10]", "[1,100,-15,0.1]"],
        ["[0.0001,0.00001,1e-7,5e-324]", "[0.0001,1e-5,1e-7,5e-324]"],
        ["[9007199254740993,9007199254740993.0]", "[9007199254740993,9007199254740992]"],
        [
            "[18446744073709551615,18446744073709551617]",
            "[18446744073709551615,18446744073709551617]",
        ],
        [
            "[-9223372036854775808,-9223372036854775809]",
            "[-9223372036854775808,-9223372036854775809]",
        ],
        ["170141183460469231731687303715884105727", "170141183460469231731687303715884105727"],
        ["-170141183460469231731687303715884105728", "-170141183460469231731687303715884105728"],
        ["170141183460469231731687303715884105728", "1.7014118346046923e38"],
        ["[1e23,1e38]", "[99999999999999991611392,1e38]"],
        ["1.7976931348623157e308", "1.7976931348623157e308"],
        ["2.2250738585072011e-308", "2.225073858507201e-308"],
        ["[0.30000000000000004,51.248178375505404]", "[0.30000000000000004,51.248178375505404]"],
        [
            r#"["1,\"2\\",true,false,-3e0,{"4":100000000000000000001},5,-100000000000000000003]"#,
            r#"["1,\"2\\",true,false,-3,{"4":100000000000000000001},5,-100000000000000000003]"#,
        ],
    ]);
}

#[test]
fn strings_keep_their_normalized_text() {
    assert_normalized(&[
        [r#""\"\\\/\n\t""#, r#""\"\\/\n\t""#],
        [r#""\b\f\r\u0000\u001F""#, r#""\u0008\u000c\u000d\u0000\u001f""#],
        ["\"\u{7f}\u{85}\u{9f}\"", r#""\u007f\u0085\u009f""#],
        [r#""\u0041 \u00e9 \ud83d\uDE00 \u2028""#, "\"A é 😀 \u{2028}\""],
    ]);
}

#[test]
fn keys_are_sorted_by_their_utf8_bytes() {
    assert_normalized(&[[
        r#"{"😀":null,"～":[],"\u0062":{},"a":{"z":1,"":2},"B":3}"#,
        r#"{"B":3,"a":{"":2,"z":1},"b":{},"～":[],"😀":null}"#,
    ]]);
}
