//! Converts the `configs` table of a topics file to config names and values.

use tidelog_terminal::config_value::normalize;
use toml::Value;

/// Returns the configs that one entry of the table sets. TOML reads the unquoted `retention.ms = 1`
/// as a table `retention` with a key `ms`, so nested tables are flattened into dotted names.
///
/// # Errors
/// A description of the first value that cannot be a config value.
pub(super) fn flatten(key: &str, value: &Value) -> Result<Vec<(String, String)>, String> {
    Ok(texts(key, value)?
        .into_iter()
        .map(|(key, value)| {
            let value = normalize(&key, &value);
            (key, value)
        })
        .collect())
}

/// Like [`flatten`], with the values as they are written.
pub(super) fn texts(key: &str, value: &Value) -> Result<Vec<(String, String)>, String> {
    let Some(table) = value.as_table().filter(|table| !table.is_empty()) else {
        return Ok(vec![(key.to_owned(), text(key, value)?)]);
    };
    let mut configs = Vec::new();
    for (rest, value) in table {
        configs.extend(texts(&format!("{key}.{rest}"), value)?);
    }
    Ok(configs)
}

fn text(key: &str, value: &Value) -> Result<String, String> {
    match value {
        Value::String(text) => Ok(text.clone()),
        Value::Integer(number) => Ok(number.to_string()),
        Value::Float(number) if may_have_thousands_separator(key, *number) => Err(format!(
            "the value of {key:?} is ambiguous: the dot may be a thousands separator, so write the \
             number without it"
        )),
        Value::Float(number) => Ok(number.to_string()),
        Value::Boolean(flag) => Ok(flag.to_string()),
        Value::Array(items) if !items.is_empty() => {
            let items: Result<Vec<_>, _> = items.iter().map(|item| text(key, item)).collect();
            Ok(items?.join(","))
        }
        _ => Err(format!(
            "the value of {key:?} must be a string, a number, a boolean or a non-empty array"
        )),
    }
}

/// Whether the dot in a number of milliseconds or bytes may be a thousands separator. TOML reads
/// `retention.ms = 600.000` as 600, but its author may have meant 600,000.
fn may_have_thousands_separator(key: &str, number: f64) -> bool {
    (key.ends_with(".ms") || key.ends_with(".bytes")) && (1.0..1000.0).contains(&number)
}
