//! The terms of the schema registry, spelled as in Confluent's REST API, and the prefix that ties a
//! record to its schema.
//!
//! ```text
//! key or value    0 | schema id u32, big endian | payload
//! ```

use std::fmt;
use std::str::FromStr;

/// The largest schema text, in bytes.
pub const SCHEMA_BYTES_MAX: usize = 1 << 20;

/// The longest subject name, in bytes.
pub const SUBJECT_BYTES_MAX: usize = 255;

/// A schema's id, which is unique in the cluster and never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, derive_more::Display)]
pub struct SchemaId(pub u32);

impl SchemaId {
    /// Splits a record's key or value into its schema id and its payload. Returns `None` if the
    /// bytes do not start with a schema id.
    #[must_use]
    pub fn split_prefix(bytes: &[u8]) -> Option<(Self, &[u8])> {
        let ([0, id @ ..], payload) = bytes.split_first_chunk::<5>()? else { return None };
        Some((Self(u32::from_be_bytes(*id)), payload))
    }

    /// Returns `payload` behind this id, as a record's key or value.
    #[must_use]
    pub fn prefix(self, payload: &[u8]) -> Vec<u8> {
        [&[0][..], &self.0.to_be_bytes(), payload].concat()
    }
}

/// The part of a record that a schema describes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RecordPart {
    /// The key.
    Key,
    /// The value.
    Value,
}

impl RecordPart {
    /// Whether `subject` describes this part of the records of `topic`: it is `TOPIC-key` or
    /// `TOPIC-value`, or `TOPIC-RECORD` as with Confluent's `TopicRecordNameStrategy`.
    ///
    /// Any bytes can start like a schema id, so a tool decodes only with these subjects.
    #[must_use]
    pub fn has_subject(self, topic: &str, subject: &str) -> bool {
        match subject.rsplit_once('-').filter(|(prefix, _)| *prefix == topic) {
            Some((_, "key")) => self == Self::Key,
            Some((_, "value")) => self == Self::Value,
            found => found.is_some(),
        }
    }
}

/// The topics whose subjects can describe a record of `topic`: that topic, and for a dead letter
/// also the topic that it came from.
pub fn schema_topics<'a>(
    topic: &'a str,
    headers: impl Iterator<Item = (&'a str, Option<&'a [u8]>)>,
) -> impl Iterator<Item = &'a str> {
    let origins = headers.filter(|(name, _)| *name == crate::queue::DEAD_LETTER_TOPIC);
    std::iter::once(topic).chain(origins.filter_map(|(_, value)| str::from_utf8(value?).ok()))
}

/// A word that is not one of a term's values.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{word:?} is not a {term}: expected one of {expected}")]
pub struct UnknownWord {
    term: &'static str,
    word: String,
    expected: String,
}

macro_rules! terms {
    ($($(#[$doc:meta])* $term:ident, $what:literal {
        $($(#[$variant_doc:meta])* $variant:ident = $name:literal,)*
    })*) => {$(
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[non_exhaustive]
        pub enum $term {
            $($(#[$variant_doc])* $variant,)*
        }

        impl $term {
            /// All values.
            pub const ALL: &'static [Self] = &[$(Self::$variant,)*];

            /// The name in the REST API.
            #[must_use]
            pub const fn name(self) -> &'static str {
                match self { $(Self::$variant => $name,)* }
            }
        }

        impl fmt::Display for $term {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.pad(self.name())
            }
        }

        impl FromStr for $term {
            type Err = UnknownWord;

            /// Ignores case, and accepts `-` for `_`.
            fn from_str(word: &str) -> Result<Self, UnknownWord> {
                let name = word.replace('-', "_");
                let found = Self::ALL.iter().find(|it| it.name().eq_ignore_ascii_case(&name));
                found.copied().ok_or_else(|| UnknownWord {
                    term: $what,
                    word: format!("{word:.64}"),
                    expected: [$($name,)*].join(", "),
                })
            }
        }
    )*};
}

terms! {
    /// The language that a schema is written in.
    SchemaFormat, "schema type" {
        /// Apache Avro.
        #[default]
        Avro = "AVRO",
        /// JSON Schema.
        Json = "JSON",
        /// Protocol Buffers.
        Protobuf = "PROTOBUF",
    }

    /// Which earlier versions of a subject a new version must be compatible with, and how.
    Compatibility, "compatibility level" {
        /// Any change is allowed.
        None = "NONE",
        /// The new schema can read data written with the latest version.
        #[default]
        Backward = "BACKWARD",
        /// The new schema can read data written with any version.
        BackwardTransitive = "BACKWARD_TRANSITIVE",
        /// The latest version can read data written with the new schema.
        Forward = "FORWARD",
        /// Every version can read data written with the new schema.
        ForwardTransitive = "FORWARD_TRANSITIVE",
        /// Both backward and forward.
        Full = "FULL",
        /// Both backward and forward, with every version.
        FullTransitive = "FULL_TRANSITIVE",
    }

    /// Which changes a subject, or the whole registry, accepts.
    RegistryMode, "mode" {
        /// Schemas can be registered and deleted.
        #[default]
        ReadWrite = "READWRITE",
        /// Nothing can be changed.
        ReadOnly = "READONLY",
        /// Schemas are registered with their ids and versions from another registry, unchecked.
        Import = "IMPORT",
    }
}

impl Compatibility {
    /// Whether the new schema must read old data.
    #[must_use]
    pub const fn is_backward(self) -> bool {
        !matches!(self, Self::None | Self::Forward | Self::ForwardTransitive)
    }

    /// Whether old schemas must read new data.
    #[must_use]
    pub const fn is_forward(self) -> bool {
        !matches!(self, Self::None | Self::Backward | Self::BackwardTransitive)
    }

    /// Whether all earlier versions count, instead of only the latest.
    #[must_use]
    pub const fn is_transitive(self) -> bool {
        matches!(self, Self::BackwardTransitive | Self::ForwardTransitive | Self::FullTransitive)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_subject_belongs_to_one_topic_and_part() {
        for (subject, of_key, of_value) in [
            ("shop-orders-key", true, false),
            ("shop-orders-value", false, true),
            ("shop-orders-com.shop.Order", true, true),
            ("shop-orders-eu-value", false, false),
            ("shop-value", false, false),
            ("shop-orders", false, false),
        ] {
            let parts = [RecordPart::Key, RecordPart::Value];
            let found = parts.map(|part| part.has_subject("shop-orders", subject));
            assert_eq!(found, [of_key, of_value], "{subject}");
        }
    }

    #[test]
    fn a_prefix_has_a_zero_byte_and_the_id() {
        let bytes = SchemaId(258).prefix(b"x");
        assert_eq!(bytes, [0, 0, 0, 1, 2, b'x']);
        assert_eq!(SchemaId::split_prefix(&bytes), Some((SchemaId(258), &b"x"[..])));
        assert_eq!(SchemaId::split_prefix(&bytes[..4]), None);
        assert_eq!(SchemaId::split_prefix(b"{\"a\":1}"), None);
    }

    #[test]
    fn a_term_is_parsed_in_any_case_and_an_error_lists_the_values() {
        assert_eq!("full-transitive".parse(), Ok(Compatibility::FullTransitive));
        let error = "xml".parse::<SchemaFormat>().unwrap_err().to_string();
        assert_eq!(error, "\"xml\" is not a schema type: expected one of AVRO, JSON, PROTOBUF");
    }
}
