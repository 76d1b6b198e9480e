//! Checks that the patterns of stored schemas still compile and match the same texts.
//!
//! Each line of `corpus.txt` is a JSON array. The first has 64 texts, and the others a pattern and
//! its results with standard and with legacy semantics. A result is `refused`, or a hexadecimal
//! mask in which bit `n` says whether text `n` matches. Common patterns and edge cases come first,
//! then random ones.

use super::{Patterns, Semantics};

fn result(source: &str, semantics: Semantics, texts: &[String]) -> String {
    let Ok(pattern) = Patterns::new(semantics).compile(source) else { return "refused".into() };
    let matches = |text: &str| pattern.matches(text, &mut |_| true) == Some(true);
    let mask = texts.iter().rfold(0, |mask, text| mask << 1 | u64::from(matches(text)));
    format!("{mask:x}")
}

#[test]
fn stored_patterns_keep_their_meaning() -> serde_json::Result<()> {
    let mut lines = include_str!("corpus.txt").lines();
    let texts: Vec<String> = serde_json::from_str(lines.next().unwrap_or_default())?;
    for line in lines {
        let [source, standard, legacy]: [String; 3] = serde_json::from_str(line)?;
        assert_eq!(result(&source, Semantics::Standard, &texts), standard, "{source}");
        assert_eq!(result(&source, Semantics::Legacy, &texts), legacy, "legacy: {source}");
    }
    Ok(())
}
