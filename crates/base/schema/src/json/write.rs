//! Writes JSON text, and changes the white space of existing text.
//!
//! A schema's GUID is a hash of this output, so it must never change. `serde_json` spells escapes and
//! exponents differently, and cannot reformat a text without respelling its strings and numbers.

use std::fmt::Debug;

use base64::prelude::{BASE64_STANDARD, Engine};

use super::Json;

/// The deepest indentation, in levels. It keeps indented text proportional to its source.
const INDENT_MAX: usize = 24;

/// Removes the white space between the tokens of valid JSON.
pub(crate) fn compact(text: &str) -> String {
    let kept = mark_strings(text).filter(|&(it, in_string)| in_string || !it.is_whitespace());
    kept.map(|(it, _)| it).collect()
}

/// Indents compact JSON.
pub(crate) fn pretty(text: &str) -> String {
    let mut out = String::new();
    let mut depth = 0;
    let mut chars = mark_strings(text).peekable();
    let break_line = |out: &mut String, depth: usize| {
        out.push('\n');
        out.extend(std::iter::repeat_n("  ", depth.min(INDENT_MAX)));
    };
    while let Some((it, in_string)) = chars.next() {
        if !in_string && matches!(it, '}' | ']') {
            depth -= 1;
            break_line(&mut out, depth);
        }
        out.push(it);
        match it {
            _ if in_string => {}
            '{' | '[' => match chars.next_if(|(next, _)| matches!(next, '}' | ']')) {
                Some((close, _)) => out.push(close),
                None => {
                    depth += 1;
                    break_line(&mut out, depth);
                }
            },
            ',' => break_line(&mut out, depth),
            ':' => out.push(' '),
            _ => {}
        }
    }
    out
}

/// Writes a comma, unless the next item is the first of its array or object.
pub(crate) fn separate(out: &mut String) {
    if !out.ends_with(['[', '{']) {
        out.push(',');
    }
}

pub(crate) fn write_string(out: &mut String, text: &str) {
    out.push('"');
    for it in text.chars() {
        match it {
            '"' | '\\' => out.extend(['\\', it]),
            '\n' => out.push_str("\\n"),
            '\t' => out.push_str("\\t"),
            _ if it.is_control() => out.push_str(&format!("\\u{:04x}", u32::from(it))),
            _ => out.push(it),
        }
    }
    out.push('"');
}

pub(crate) fn write_base64(out: &mut String, bytes: &[u8]) {
    out.push('"');
    BASE64_STANDARD.encode_string(bytes, out);
    out.push('"');
}

/// Writes an `f32` or `f64`. The values that JSON lacks become strings, as in proto3 JSON.
pub(crate) fn write_float(out: &mut String, value: &dyn Debug) {
    out.push_str(match format!("{value:?}").as_str() {
        "NaN" => "\"NaN\"",
        "inf" => "\"Infinity\"",
        "-inf" => "\"-Infinity\"",
        finite => finite,
    });
}

pub(super) fn write_value(out: &mut String, value: &Json<'_>) {
    match value {
        Json::Null => out.push_str("null"),
        Json::Bool(value) => out.push_str(if *value { "true" } else { "false" }),
        Json::Number(number) => out.push_str(&number.to_string()),
        Json::String(text) => write_string(out, text),
        Json::Array(items) => {
            out.push('[');
            for item in items {
                separate(out);
                write_value(out, item);
            }
            out.push(']');
        }
        Json::Object(members) => {
            out.push('{');
            for (key, value) in members {
                separate(out);
                write_string(out, key);
                out.push(':');
                write_value(out, value);
            }
            out.push('}');
        }
    }
}

/// Returns each character, and whether it belongs to a string.
pub(super) fn mark_strings(text: &str) -> impl Iterator<Item = (char, bool)> {
    let (mut in_string, mut escaped) = (false, false);
    text.chars().map(move |it| {
        in_string ^= it == '"' && !escaped;
        escaped = it == '\\' && !escaped;
        (it, in_string)
    })
}
