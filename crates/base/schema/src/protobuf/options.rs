//! Prints options and default values as .proto source.

use prost_reflect::{DynamicMessage, Kind, Value};
use prost_types::field_descriptor_proto::Type;

use super::descriptor::{Element, malformed};
use crate::InvalidSchema;
use crate::error::quote;

/// Returns each `name = value` of an element, in the order of the options' numbers. Options whose
/// definitions are unknown are dropped.
pub(super) fn options(element: Element<'_>) -> Vec<String> {
    let Some(Element(options)) = element.options() else { return Vec::new() };
    let known = assignments(options, ["(", ")"]).into_iter();
    let printable = known.filter(|(name, _)| name != "uninterpreted_option");
    printable.map(|(name, value)| format!("{name} = {value}")).collect()
}

/// Returns the options of a field, including those that the descriptor stores elsewhere.
pub(super) fn field_options(field: Element<'_>) -> Result<Vec<String>, InvalidSchema> {
    let mut all = Vec::new();
    if field.get("default_value").is_some() {
        all.push(format!("default = {}", default_value(field)?));
    }
    let json_name = field.text("json_name");
    if !json_name.is_empty() && json_name != camel_case(field.text("name")) {
        all.push(format!("json_name = {}", string(json_name)));
    }
    all.extend(options(field));
    Ok(all)
}

pub(super) fn bracketed(options: &[String]) -> String {
    if options.is_empty() { String::new() } else { format!(" [{}]", options.join(", ")) }
}

/// The default JSON name of a field.
pub(super) fn camel_case(name: &str) -> String {
    let mut after_underscore = false;
    let letters = name.chars().filter_map(|it| {
        let is_upper = std::mem::replace(&mut after_underscore, it == '_');
        (it != '_').then(|| if is_upper { it.to_ascii_uppercase() } else { it })
    });
    letters.collect()
}

pub(super) fn string(text: &str) -> String {
    let parts = text.chars().map(|it| match it {
        _ if it.is_ascii() => escape(it as u8),
        _ => it.to_string(),
    });
    format!("\"{}\"", parts.collect::<String>())
}

fn escape(byte: u8) -> String {
    match byte {
        b'"' | b'\\' => format!("\\{}", char::from(byte)),
        b' '..=b'~' => char::from(byte).to_string(),
        _ => format!("\\{byte:03o}"),
    }
}

fn default_value(field: Element<'_>) -> Result<String, InvalidSchema> {
    let text = field.text("default_value");
    // Compilers spell the same floating-point number differently.
    let printed = match field.number("type").and_then(|it| Type::try_from(it).ok()) {
        Some(Type::String) => Some(string(text)),
        // The descriptor holds bytes already escaped.
        Some(Type::Bytes) => {
            let unescaped = text.replace("\\\\", "").replace("\\\"", "");
            (!unescaped.contains('"') && !unescaped.ends_with('\\')).then(|| format!("\"{text}\""))
        }
        Some(Type::Float) => text.parse::<f32>().ok().map(|it| float(&it)),
        Some(Type::Double) => text.parse::<f64>().ok().map(|it| float(&it)),
        _ => {
            text.chars().all(|it| super::screen::is_word(it) || it == '-').then(|| text.to_owned())
        }
    };
    printed.ok_or_else(|| malformed(format!("invalid default value {}", quote(text))))
}

fn float(value: &dyn std::fmt::Debug) -> String {
    format!("{value:?}").to_lowercase()
}

/// Returns a name and a value for each set field, and for each item of a list or map.
fn assignments(message: &DynamicMessage, [open, close]: [&str; 2]) -> Vec<(String, String)> {
    let fields = message.fields().map(|(it, value)| (it.name().to_owned(), it.kind(), value));
    let extensions = message
        .extensions()
        .map(|(it, value)| (format!("{open}{}{close}", it.full_name()), it.kind(), value));
    let mut all = Vec::new();
    for (name, kind, value) in fields.chain(extensions) {
        all.extend(literals(&kind, value).into_iter().map(|it| (name.clone(), it)));
    }
    all
}

fn literals(kind: &Kind, value: &Value) -> Vec<String> {
    match (value, kind) {
        (Value::List(items), _) => items.iter().map(|it| literal(kind, it)).collect(),
        (Value::Map(entries), Kind::Message(entry)) => {
            let value_kind = entry.get_field(2).map_or(Kind::Bytes, |it| it.kind());
            let entries = entries.iter().map(|(key, value)| {
                let key = literal(kind, &key.clone().into());
                format!("{{ key: {key}, value: {} }}", literal(&value_kind, value))
            });
            let mut entries: Vec<_> = entries.collect();
            entries.sort();
            entries
        }
        _ => vec![literal(kind, value)],
    }
}

fn literal(kind: &Kind, value: &Value) -> String {
    match value {
        Value::Bool(it) => it.to_string(),
        Value::I32(it) => it.to_string(),
        Value::I64(it) => it.to_string(),
        Value::U32(it) => it.to_string(),
        Value::U64(it) => it.to_string(),
        Value::F32(it) => float(it),
        Value::F64(it) => float(it),
        Value::String(it) => string(it),
        Value::Bytes(it) => format!("\"{}\"", it.iter().copied().map(escape).collect::<String>()),
        Value::EnumNumber(number) => match kind.as_enum().and_then(|it| it.get_value(*number)) {
            Some(symbol) => symbol.name().to_owned(),
            None => number.to_string(),
        },
        Value::Message(message) => {
            let fields = assignments(message, ["[", "]"]).into_iter();
            let fields: Vec<_> = fields.map(|(name, value)| format!("{name}: {value}")).collect();
            format!("{{ {} }}", fields.join(", "))
        }
        Value::List(_) | Value::Map(_) => format!("[{}]", literals(kind, value).join(", ")),
    }
}
