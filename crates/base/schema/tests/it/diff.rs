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
fn a_diff_of_very_long_texts_has_all_lines_of_both() {
    let old = "a\nb\n".repeat(50_000);
    let new = "b\nb\na\n".repeat(30_000);
    let (mut before, mut after) = (Vec::new(), Vec::new());
    for line in diff(&old, &new) {
        if let Same(text) | Removed(text) = &line {
            before.push(text.clone());
        }
        if let Same(text) | Added(text) = line {
            after.push(text);
        }
    }
    assert!(old.lines().eq(&before) && new.lines().eq(&after));
}
