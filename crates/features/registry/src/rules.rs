//! Confluent's rule sets and schema metadata, which Tidelog does not support.

use serde_json::Value;

/// Whether a rule set or metadata has no content. Some clients always send their empty structure.
#[must_use]
pub fn has_no_rules(value: &Value) -> bool {
    let has_no_items = |member: &Value| match member {
        Value::Null => true,
        Value::Array(items) => items.is_empty(),
        Value::Object(items) => items.is_empty(),
        _ => false,
    };
    match value {
        // `enableAt` only says where the rules run.
        Value::Object(members) => {
            members.iter().all(|(name, member)| name == "enableAt" || has_no_items(member))
        }
        _ => value.is_null(),
    }
}
