//! Read access to the messages of `descriptor.proto`.
//!
//! They are dynamic messages, because the generated types drop custom options.

use prost::Message;
use prost_reflect::{DescriptorPool, DynamicMessage, Value};

use super::screen::is_word;
use crate::InvalidSchema;
use crate::error::quote;

/// A decoded `FileDescriptorProto`.
pub(super) struct Descriptor(DynamicMessage);

impl Descriptor {
    /// Decodes a file with the custom options that `pool` defines, and drops its source locations.
    pub(super) fn decode(pool: &DescriptorPool, bytes: &[u8]) -> Result<Self, InvalidSchema> {
        let name = "google.protobuf.FileDescriptorProto";
        let found = pool.get_message_by_name(name);
        let found = found.or_else(|| DescriptorPool::global().get_message_by_name(name));
        let descriptor = found.ok_or_else(|| malformed("descriptor.proto is missing"))?;
        let mut file = DynamicMessage::decode(descriptor, bytes).map_err(malformed)?;
        file.clear_field_by_name("source_code_info");
        Ok(Self(file))
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        self.0.encode_to_vec()
    }

    pub(super) fn file(&self) -> Element<'_> {
        Element(&self.0)
    }
}

/// A file, message, field or other element of a descriptor.
#[derive(Clone, Copy)]
pub(super) struct Element<'a>(pub(super) &'a DynamicMessage);

impl<'a> Element<'a> {
    pub(super) fn get(self, field: &str) -> Option<&'a Value> {
        // A field that is set is borrowed, and only a default is owned.
        match self.0.get_field_by_name(field)? {
            std::borrow::Cow::Borrowed(value) => Some(value),
            std::borrow::Cow::Owned(_) => None,
        }
    }

    pub(super) fn text(self, field: &str) -> &'a str {
        self.get(field).and_then(Value::as_str).unwrap_or_default()
    }

    /// A name, which must not be able to break out of its place in the printed source.
    pub(super) fn identifier(self, field: &str) -> Result<&'a str, InvalidSchema> {
        let name = self.text(field);
        if name.is_empty() || !name.chars().all(|it| is_word(it) || it == '.') {
            return Err(malformed(format!("{field} {} is not an identifier", quote(name))));
        }
        Ok(name)
    }

    pub(super) fn number(self, field: &str) -> Option<i32> {
        self.get(field).and_then(|it| it.as_i32().or(it.as_enum_number()))
    }

    pub(super) fn flag(self, field: &str) -> bool {
        self.get(field).and_then(Value::as_bool).unwrap_or_default()
    }

    pub(super) fn list(self, field: &str) -> &'a [Value] {
        self.get(field).and_then(Value::as_list).unwrap_or_default()
    }

    pub(super) fn children(self, field: &str) -> Vec<Self> {
        self.list(field).iter().filter_map(Value::as_message).map(Self).collect()
    }

    pub(super) fn options(self) -> Option<Self> {
        self.get("options").and_then(Value::as_message).map(Self)
    }
}

pub(super) fn malformed(cause: impl std::fmt::Display) -> InvalidSchema {
    InvalidSchema::new(format!("neither .proto source nor a valid base64 descriptor: {cause}"))
}
