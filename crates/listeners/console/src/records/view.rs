//! Turns a record into template variables. However large the record is, they are small.

use serde_json::{Value, json};
use tidelog_proto::v1::Record;

use crate::format;

/// How much of a key, value or header is shown in a list.
const PREVIEW_BYTES: usize = 200;

/// How much of a decoded key or value is listed and searched.
pub(crate) const DECODED_ROW_BYTES: usize = 16 << 10;

/// How much text, and how much binary data, is shown on a record's own page.
const TEXT_BYTES_MAX: usize = 128 << 10;
const HEX_BYTES_MAX: usize = 16 << 10;

const HEADERS_MAX: usize = 200;
const HEADER_BYTES_MAX: usize = 1_024;

/// A row of a list of records.
pub(crate) fn row(partition: u32, offset: i64, record: &Record) -> Value {
    json!({
        "partition": partition, "offset": offset, "time": record.time_ms,
        "key": preview(record.key.as_deref(), PREVIEW_BYTES),
        "value": preview(record.value.as_deref(), PREVIEW_BYTES),
    })
}

/// The variables of a record's own page.
pub(crate) fn detail(record: &Record) -> Value {
    let header = |it: &tidelog_proto::v1::RecordHeader| json!({"name": format!("{:.HEADER_BYTES_MAX$}", it.name), "value": preview(it.value.as_deref(), HEADER_BYTES_MAX)});
    json!({
        "time": record.time_ms, "key": block(record.key.as_deref()), "value": block(record.value.as_deref()),
        "headers": Vec::from_iter(record.headers.iter().take(HEADERS_MAX).map(header)),
        "more_headers": record.headers.len().saturating_sub(HEADERS_MAX),
    })
}

/// The start of some bytes on one line, as text or in hexadecimal. It is null for null.
pub(crate) fn preview(bytes: Option<&[u8]>, bytes_max: usize) -> Value {
    let Some(bytes) = bytes else { return Value::Null };
    let (kind, text, shown) = match text_prefix(bytes, bytes_max) {
        Some(text) => ("text", text.to_owned(), text.len()),
        None => {
            let start = &bytes[..bytes.len().min(bytes_max / 3)];
            ("hex", format::hex(start), start.len())
        }
    };
    json!({"kind": kind, "text": text, "size": bytes.len(), "is_cut": shown < bytes.len()})
}

/// Like [`preview`], on as many lines as it takes.
fn block(bytes: Option<&[u8]>) -> Value {
    let Some(bytes) = bytes else { return Value::Null };
    let (kind, text, shown) = match text_prefix(bytes, TEXT_BYTES_MAX) {
        Some(text) => match format::indent_json(text) {
            Some(json) => ("JSON", json, text.len()),
            None => ("text", text.to_owned(), text.len()),
        },
        None => {
            let start = &bytes[..bytes.len().min(HEX_BYTES_MAX)];
            ("binary", format::hex_dump(start), start.len())
        }
    };
    json!({"kind": kind, "text": text, "size": bytes.len(), "shown": shown})
}

/// The first `bytes_max` bytes, if they are text: UTF-8 with few control characters and no NUL.
fn text_prefix(bytes: &[u8], bytes_max: usize) -> Option<&str> {
    let start = &bytes[..bytes.len().min(bytes_max)];
    let text = match std::str::from_utf8(start) {
        Ok(text) => text,
        Err(err) if err.error_len().is_none() && start.len() < bytes.len() => {
            std::str::from_utf8(&start[..err.valid_up_to()]).ok()?
        }
        Err(_) => return None,
    };
    let controls = text.chars().filter(|c| c.is_control() && !c.is_whitespace()).count();
    (!text.contains('\0') && controls * 4 <= text.len()).then_some(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_is_cut_between_characters_and_other_bytes_are_hexadecimal() {
        let shown = |bytes: &[u8]| preview(Some(bytes), 9)["text"].as_str().unwrap().to_owned();
        assert_eq!(shown("ééééé".as_bytes()), "éééé");
        assert_eq!(shown(b"\x1b[1mred"), "\x1b[1mred");
        assert_eq!(
            [&b"\xff\xfeab"[..], b"\0\0\0\x07", b"a\xc3"].map(shown),
            ["ff fe 61", "00 00 00", "61 c3"]
        );
    }
}
