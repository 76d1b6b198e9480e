//! Tests of the crate's public API.

#![allow(clippy::unwrap_used)]

mod avro;
mod diff;
mod dynamic_references;
mod encode;
mod identity;
mod json_schema;
mod limits;
mod logical_types;
mod mutation;
mod patterns;
mod protobuf;

use tidelog_schema::Schema;
use tidelog_types::schema::{Compatibility, SchemaFormat};

#[track_caller]
fn parse(format: SchemaFormat, text: &str) -> Schema {
    Schema::parse(format, text, &[]).unwrap_or_else(|error| panic!("{error}: {text:.300}"))
}

#[track_caller]
fn assert_refused(format: SchemaFormat, text: &str, cause: &str) {
    let error = Schema::parse(format, text, &[]).map(drop).unwrap_err().to_string();
    assert!(error.contains(cause) && error.len() < 1000, "{error}: {text:.300}");
}

/// Checks the payload's error. An empty `cause` means that the payload is valid.
#[track_caller]
fn assert_payload(schema: &Schema, payload: &[u8], cause: &str) {
    let error = schema.validate(payload).err().map(|it| it.to_string()).unwrap_or_default();
    let shown = String::from_utf8_lossy(payload);
    assert!(
        error.contains(cause) && error.is_empty() == cause.is_empty(),
        "{error:?}: {shown:.99}"
    );
}

/// A row has the earlier schema, the new one, and the first rule that fails in each direction.
#[track_caller]
fn assert_verdicts(make: impl Fn(&str) -> Schema, rows: &[[&str; 4]]) {
    for &[earlier, new, backward, forward] in rows {
        let rule = |level| make(new).check(&make(earlier), level).first().map_or("", |it| it.rule);
        assert_eq!(rule(Compatibility::Backward), backward, "backward: {earlier} to {new}");
        assert_eq!(rule(Compatibility::Forward), forward, "forward: {earlier} to {new}");
        let full = if backward.is_empty() { forward } else { backward };
        assert_eq!(rule(Compatibility::FullTransitive), full);
        assert_eq!(rule(Compatibility::None), "");
        assert_eq!(make(new).check(&make(new), Compatibility::Full), []);
    }
}

#[test]
fn formats_are_incompatible_with_each_other() {
    let text = r#"{"type":"string"}"#;
    let (avro, json) = (parse(SchemaFormat::Avro, text), parse(SchemaFormat::Json, text));
    assert_eq!(avro.check(&json, Compatibility::Forward)[0].rule, "SCHEMA_TYPE_CHANGED");
    assert_eq!(avro.check(&json, Compatibility::None), []);
    let _: &(dyn Send + Sync) = &avro;
}
