//! Enforces the limits on Protobuf schemas before the libraries see them. The libraries recurse
//! without a limit, and some of their checks take quadratic time.

use prost_types::{DescriptorProto, FileDescriptorProto};

use super::wire::{Value, next_field};
use crate::InvalidSchema;
use crate::error::quote;
use crate::limits::{NAME_BYTES_MAX, PROTO_DECLARATIONS_MAX, PROTO_DEPTH_MAX};
use crate::reader::Reader;

type Result<T = ()> = std::result::Result<T, InvalidSchema>;

/// Checks .proto source, and returns it without comments but with the same line numbers.
pub(super) fn source(text: &str) -> Result<String> {
    let mut rest = text.trim_start_matches('\u{feff}');
    let mut kept = String::with_capacity(text.len());
    let mut open = Vec::new();
    let (mut dots, mut declarations) = (0, 0);
    while let Some(first) = rest.chars().next() {
        let token;
        (token, rest) = rest.split_at(token_length(rest, first)?);
        match first {
            '/' if token.len() > 1 => {
                kept.push(' ');
                kept.extend(token.matches('\n'));
                continue;
            }
            '{' => open.push('}'),
            '[' => open.push(']'),
            '<' => open.push('>'),
            '(' => open.push(')'),
            // The parser skips a stray bracket and goes on, so it must not lower the depth.
            '}' | ']' | '>' | ')' if open.last() != Some(&first) => {
                return Err(at_line(&kept, format!("unexpected '{first}'")));
            }
            '}' | ']' | '>' | ')' => drop(open.pop()),
            // Each part of an option's name, as in `(a).b.c = 1`, nests a message.
            '.' => dots += 1,
            _ if is_word(first) && token.len() > NAME_BYTES_MAX => {
                return Err(at_line(&kept, too_long(token)));
            }
            _ => {}
        }
        if matches!(first, ';' | ',' | '=' | ':' | '{') {
            dots = 0;
        }
        declarations += usize::from(matches!(first, ';' | ',' | '{'));
        if open.len().max(dots) > PROTO_DEPTH_MAX {
            return Err(at_line(&kept, too_deep()));
        }
        if declarations > PROTO_DECLARATIONS_MAX {
            let cause = format!("the file has more than {PROTO_DECLARATIONS_MAX} declarations");
            return Err(InvalidSchema::new(cause));
        }
        kept.push_str(token);
    }
    Ok(kept)
}

/// Checks how deeply the messages of an encoded `FileDescriptorProto` nest.
pub(super) fn descriptor(bytes: &[u8]) -> Result {
    let mut stack = vec![Reader(bytes)];
    loop {
        // The numbers of `FileDescriptorProto.message_type` and `DescriptorProto.nested_type`.
        let nested = if stack.len() == 1 { 4 } else { 3 };
        let depth = stack.len();
        let Some(reader) = stack.last_mut() else { return Ok(()) };
        match next_field(reader, depth).map_err(super::descriptor::malformed)? {
            Some((number, Value::Bytes(message))) if number == nested => {
                stack.push(Reader(message))
            }
            Some(_) => {}
            None => drop(stack.pop()),
        }
        if stack.len() > PROTO_DEPTH_MAX + 2 {
            return Err(InvalidSchema::new(too_deep()));
        }
    }
}

/// Checks the full names of a parsed file's messages.
pub(super) fn names(file: &FileDescriptorProto) -> Result {
    messages(file.package(), &file.message_type)
}

fn messages(scope: &str, declared: &[DescriptorProto]) -> Result {
    if scope.len() > NAME_BYTES_MAX {
        return Err(InvalidSchema::new(too_long(scope)));
    }
    for message in declared {
        let name = message.name();
        // The compiler would interpret options with the redefined types.
        if scope == "google.protobuf" && (name.ends_with("Options") || name.ends_with("Proto")) {
            let cause = "google/protobuf/descriptor.proto is built in and cannot be redefined";
            return Err(InvalidSchema::new(cause));
        }
        messages(format!("{scope}.{name}").trim_start_matches('.'), &message.nested_type)?;
    }
    Ok(())
}

fn token_length(text: &str, first: char) -> Result<usize> {
    let unclosed = |what| InvalidSchema::new(format!("the {what} {} is not closed", quote(text)));
    if text.starts_with("//") {
        Ok(text.find('\n').unwrap_or(text.len()))
    } else if let Some(comment) = text.strip_prefix("/*") {
        comment.find("*/").map(|end| end + 4).ok_or_else(|| unclosed("comment"))
    } else if matches!(first, '"' | '\'') {
        let mut escaped = false;
        let end = text[1..].find(|it| {
            let ends = it == '\n' || it == first && !escaped;
            escaped = it == '\\' && !escaped;
            ends
        });
        let end = end.filter(|end| text[end + 1..].starts_with(first));
        end.map(|end| end + 2).ok_or_else(|| unclosed("string"))
    } else if is_word(first) {
        Ok(text.find(|it| !is_word(it)).unwrap_or(text.len()))
    } else if first == '#' {
        // In an option's value this would start a comment, which could hide brackets from us.
        Err(InvalidSchema::new(format!("comments start with //, but found {}", quote(text))))
    } else {
        Ok(first.len_utf8())
    }
}

pub(super) fn is_word(it: char) -> bool {
    it.is_ascii_alphanumeric() || it == '_'
}

/// An error on the line on which `before` ends.
pub(super) fn at_line(before: &str, cause: impl std::fmt::Display) -> InvalidSchema {
    InvalidSchema::new(format!("line {}: {cause}", before.matches('\n').count() + 1))
}

fn too_deep() -> String {
    format!("declarations are nested more than {PROTO_DEPTH_MAX} levels deep")
}

fn too_long(name: &str) -> String {
    format!("name {} is longer than {NAME_BYTES_MAX} bytes", quote(name))
}
