//! Line diffs.

use tidelog_schema::DiffLine::{Added, Removed, Same};
use tidelog_schema::diff;

#[test]
fn a_diff_keeps_the_common_lines() {
    let (same, removed, added) =
        (|it: &str| Same(it.into()), |it: &str| Removed(it.into()), |it: &str| Added(it.into()));
    assert_eq!(
        diff("a\nb\nc\nd", "a\nx\nc\ny\nd"),
        [same("a"), removed("b"), added("x"), same("c"), added("y"), same("d")]
    );
    assert_eq!(diff("a\na", "a"), [same("a"), removed("a")]);
    assert_eq!(diff("", ""), []);
}

#[test]
fn a_very_long_change_is_shown_as_a_replacement() {
    assert_eq!(diff(&"a\nb\n".repeat(50_000), &"b\na\n".repeat(50_000)).len(), 200_000);
}
