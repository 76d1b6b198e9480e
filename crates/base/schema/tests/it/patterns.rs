//! The regular expressions of JSON Schema. tests/compat/registry also compares them with Node's.

use tidelog_schema::Schema;
use tidelog_types::schema::SchemaFormat::Json;

use crate::{assert_payload, assert_refused, parse};

fn quote(text: &str) -> String {
    let escape = |unit: u16| format!("\\u{unit:04x}");
    format!("\"{}\"", text.encode_utf16().map(escape).collect::<String>())
}

fn with_pattern(pattern: &str) -> String {
    format!(r#"{{"pattern":{}}}"#, quote(pattern))
}

fn schema(pattern: &str) -> Schema {
    let schema = parse(Json, &with_pattern(pattern));
    assert_eq!(schema.check_new(), Ok(()), "{pattern}");
    schema
}

/// A row has the pattern, a text that matches, and one that does not.
#[track_caller]
fn assert_rows(rows: &[[&str; 3]]) {
    for [pattern, matching, other] in rows {
        let matches = |text| schema(pattern).validate(quote(text).as_bytes()).is_ok();
        assert!(matches(matching), "{pattern} must match {matching:?}");
        assert!(!matches(other), "{pattern} must not match {other:?}");
    }
}

#[test]
fn patterns_follow_ecma_262() {
    assert_rows(&[
        [r"^\p{L}{1,255}$", "Zoë", "Z0e"],
        [r"^[\P{Script=Greek}β]+$", "aβ", "aα"],
        [r"^\p{Zl}$", "\u{2028}", "\u{2029}"],
        [r"^[a-z[\]]+$", "a[]", "a-"],
        [r"^[a&&b~~]$", "&", "c"],
        [r"^[^\0]*$", "a", "a\0"],
        [r"^\cJ[\b]\x41$", "\n\u{8}A", "cJbA"],
        [r"^\ud83d\ude00\u{1F600}$", "😀😀", "😀"],
        [r"^[^\ud800-\udfff]$", "😀", ""],
        [r"^.$", "😀", "\r"],
        [r"^[^]$", "\n", ""],
        [r"^\s+$", "\u{a0}\u{feff}", "\u{85}"],
        [r"^\d\w$", "1_", "١é"],
        [r"^a$", "a", "a\n"],
        [r"\bis\B", "an island", "this one"],
        [r"^(?<year>\d{4})(?:-\d\d){1,2}?$", "2024-01-31", "2024"],
        [r"^(a*)*$|^b{2,}", "bbb", "ab"],
    ]);
}

#[test]
fn lookaround_works_in_both_directions() {
    assert_rows(&[
        [r"^(?!\s*$).+", " a", "  "],
        [r"^(?=.*\d)(?=.*[a-z]).{3,}$", "1-a", "abc"],
        [r"(?<=é\d+)c", "é12c", "12éc"],
        [r"(?<!^a(?=b))b", "aab", "ab"],
    ]);
}

#[test]
fn patterns_for_engines_without_the_unicode_flag_work() {
    assert_rows(&[
        [r"^[\w-.]+\@[\w-.]+$", "a-b@c.d", "a,b@c"],
        [r"^{{\w+}}$", "{{a}}", "{a}"],
        [r"^\012$", "\n", "\u{0}12"],
    ]);
}

#[test]
fn patterns_of_other_dialects_keep_their_meaning() {
    assert_rows(&[
        [r"(?i)^abc$", "ABC", "abd"],
        [r"\Aa\z", "a", "Aaz"],
        [r"^[[:alpha:]]+$", "xyz", "a]"],
        [r"^[]a]$", "]", "b"],
        [r"^(?P<n>\x{41})$", "A", "x"],
    ]);
}

#[test]
fn invalid_patterns_are_refused_with_the_cause() {
    for (pattern, cause) in [
        (r"(a)\1", "backreferences"),
        (r"\p{Klingon}", "unknown Unicode property \"Klingon\""),
        (r"\Qa\E", r"invalid escape \Q"),
        ("[z-a]", "out of order"),
        ("a{2,1}", "out of order"),
        ("*a", "nothing to repeat"),
        ("(a", "not closed"),
        ("[a", "not closed"),
        ("a)", "has no"),
        ("a\\", "ends in a backslash"),
        (&"(".repeat(50_000), "levels deep"),
        ("a{99999999999}", "repeats too often"),
        ("(((){9999}){9999}){9999}", "repeats too often"),
        (&r"\p{L}".repeat(5_000), "exceed"),
    ] {
        assert_refused(Json, &with_pattern(pattern), cause);
    }
}

#[test]
fn a_match_costs_only_the_work_that_it_does() {
    let text = |length| format!("\"{}\"", "a".repeat(length)).into_bytes();
    assert_payload(&schema("^.{1,65535}$"), &text(65_535), "");
    assert_payload(&schema("^.{1,65535}$"), &text(65_536), "does not match");
    assert_payload(&schema("^(a+)+b$"), &text(100_000), "does not match");
    assert_payload(&schema("(?=(?=(?=a*b)|a*c)|a*d)"), &text(2_000), "limit of work");
    assert_payload(&schema("(?=a*b)a"), &text(2_000), "limit of work");
    let words = br#""the quick brown fox jumps over the lazy dog ""#;
    assert_payload(&schema(r"^(\w+\s?)+(?<!\s)$"), words, "does not match");
    let items = parse(Json, r#"{"items":{"pattern":"^.{1,4096}$"}}"#);
    assert_payload(&items, format!("[{}\"a\"]", "\"a\",".repeat(5_000)).as_bytes(), "");
}
