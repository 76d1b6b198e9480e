//! Formats values for messages and table cells.

/// Formats IDs as a comma-separated list, or a dash if there are none.
pub fn ids(ids: &[u32]) -> String {
    if ids.is_empty() {
        return "-".to_owned();
    }
    let ids: Vec<String> = ids.iter().map(ToString::to_string).collect();
    ids.join(",")
}

/// Formats the value, or a dash for `None`.
pub fn or_dash(value: Option<impl ToString>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| value.to_string())
}
