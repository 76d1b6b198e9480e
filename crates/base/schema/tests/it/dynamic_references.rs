//! `$dynamicRef` and `$recursiveRef`. The tables write `'` for `"`.

use tidelog_schema::{Dependency, Schema};
use tidelog_types::schema::{Compatibility, SchemaFormat::Json};

use crate::{assert_payload, parse};

fn text(draft: &str, members: &str) -> String {
    format!("{{'$schema':'https://json-schema.org/draft/{draft}/schema',{members}}}")
        .replace('\'', "\"")
}

/// A list of any type, and two uses of it that bind the type of its items.
fn lists(second_type: &str) -> Schema {
    let of = |id: &str, kind: &str| {
        format!(
            "{{'$id':'{id}','$ref':'list','$defs':{{'t':{{'$dynamicAnchor':'T','type':'{kind}'}}}}}}"
        )
    };
    let list = "{'$id':'list','items':{'$dynamicRef':'#T'},'$defs':{'t':{'$dynamicAnchor':'T'}}}";
    let properties = format!("'a':{},'b':{},'c':{list}", of("a", "string"), of("b", second_type));
    parse(Json, &text("2020-12", &format!("'properties':{{{properties}}}")))
}

#[test]
fn the_target_depends_on_the_path() {
    let schema = lists("integer");
    assert_payload(&schema, br#"{"a":["x"],"b":[1],"c":[null]}"#, "");
    assert_payload(&schema, br#"{"a":[1]}"#, "field a.0: expected string");
    assert_payload(&schema, br#"{"b":["x"]}"#, "field b.0: expected integer");
}

#[test]
fn compatibility_follows_the_dynamic_target() {
    assert_eq!(lists("number").check(&lists("integer"), Compatibility::Backward), []);
    let found = lists("integer").check(&lists("number"), Compatibility::Backward);
    assert_eq!((found[0].path.as_str(), found[0].rule), ("b.items", "TYPE_NARROWED"));
}

#[test]
fn a_schema_extends_a_recursive_dependency_only_if_both_have_the_anchor() {
    for (draft, anchor, reference) in [
        ("2020-12", "'$dynamicAnchor':'node'", "'$dynamicRef':'#node'"),
        ("2019-09", "'$recursiveAnchor':true", "'$recursiveRef':'#'"),
    ] {
        let closed = |own: &str, inherited: &str| {
            let open = text(draft, &format!("{inherited},'properties':{{'next':{{{reference}}}}}"));
            let closed = text(draft, &format!("{own},'$ref':'open','unevaluatedProperties':false"));
            Schema::parse(Json, &closed, &[Dependency::new("open", open)]).unwrap()
        };
        let (typo, plain) = (br#"{"next":{"next":{"typo":1}}}"#, "'$anchor':'node'");
        assert_payload(&closed(anchor, anchor), br#"{"next":{"next":{}}}"#, "");
        assert_payload(&closed(anchor, anchor), typo, "field next.next.typo");
        assert_payload(&closed(plain, anchor), typo, "");
        assert_payload(&closed(anchor, plain), typo, "");
    }
}

#[test]
fn a_schema_with_too_many_scopes_still_loads_but_cannot_be_registered() {
    // Each level binds its anchor in one of two ways, which gives 2^30 scopes.
    let level = |level: usize| {
        let side = |side| {
            let next = level + 1;
            format!(
                "{{'$id':'{side}{level}','$dynamicAnchor':'n{level}','items':{{'$ref':'l{next}'}}}}"
            )
        };
        format!("'{level}':{{'$id':'l{level}','anyOf':[{},{}]}}", side("a"), side("b"))
    };
    let levels = (0..30).map(level).collect::<Vec<_>>().join(",");
    let members = format!("'type':'array','$ref':'l0','$defs':{{{levels},'end':{{'$id':'l30'}}}}");
    let schema = parse(Json, &text("2020-12", &members));
    assert!(schema.check_new().unwrap_err().to_string().contains("fewer dynamic anchors"));
    assert_payload(&schema, b"[[]]", "");
    assert_payload(&schema, b"1", "expected array");
}
