//! The ids that clients choose: those of consumer groups, their members and transactional producers.

use std::borrow::Borrow;
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

/// The maximum length of a consumer group id, member id, instance id or client id, in bytes.
pub const GROUP_ID_BYTES_MAX: usize = 255;

macro_rules! group_texts {
    ($($(#[$doc:meta])* $name:ident, $what:literal;)*) => {$(
        $(#[$doc])*
        #[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(Arc<str>);

        impl $name {
            /// Validates `text` as an id.
            ///
            /// # Errors
            /// The id is empty, is too long, or contains a control character.
            pub fn new(text: &str) -> Result<Self, InvalidGroupText> {
                check($what, text)?;
                Ok(Self(Arc::from(text)))
            }

            /// The id as text.
            #[must_use]
            pub fn as_str(&self) -> &str {
                &self.0
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&self.0)
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Debug::fmt(&self.0, f)
            }
        }

        impl Borrow<str> for $name {
            fn borrow(&self) -> &str {
                &self.0
            }
        }

        impl FromStr for $name {
            type Err = InvalidGroupText;

            fn from_str(text: &str) -> Result<Self, InvalidGroupText> {
                Self::new(text)
            }
        }
    )*};
}

group_texts! {
    /// The id of a consumer group: 1 to 255 bytes without control characters. Cheap to clone.
    ///
    /// Do not confuse it with [`crate::RaftGroupId`], which identifies a Raft group.
    GroupName, "group id";
    /// The id of a consumer group member, which the member generates at random. It follows the same
    /// rules as [`GroupName`].
    MemberId, "member id";
    /// The id that a static member keeps across restarts (Kafka's `group.instance.id`). It follows
    /// the same rules as [`GroupName`].
    InstanceId, "instance id";
    /// The id that a transactional producer keeps across restarts (Kafka's `transactional.id`). It
    /// follows the same rules as [`GroupName`].
    TransactionalId, "transactional id";
}

/// Why a consumer group id, member id or instance id is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidGroupText {
    /// The id is empty.
    #[error("{what} is empty")]
    Empty {
        /// The kind of id, such as "group id".
        what: &'static str,
    },
    /// The id is longer than [`GROUP_ID_BYTES_MAX`].
    #[error("{what} has {bytes} bytes, at most {GROUP_ID_BYTES_MAX} are allowed")]
    TooLong {
        /// The kind of id, such as "group id".
        what: &'static str,
        /// The length of the id.
        bytes: usize,
    },
    /// The id contains a control character.
    #[error("{what} contains the control character {character:?}")]
    Control {
        /// The kind of id, such as "group id".
        what: &'static str,
        /// The first such character.
        character: char,
    },
}

fn check(what: &'static str, text: &str) -> Result<(), InvalidGroupText> {
    if text.is_empty() {
        return Err(InvalidGroupText::Empty { what });
    }
    if text.len() > GROUP_ID_BYTES_MAX {
        return Err(InvalidGroupText::TooLong { what, bytes: text.len() });
    }
    match text.chars().find(|character| character.is_control()) {
        Some(character) => Err(InvalidGroupText::Control { what, character }),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn group_ids_are_bounded_and_printable() {
        let long = "x".repeat(256);
        let what = "group id";
        let rejected: [(&str, InvalidGroupText); 3] = [
            ("", InvalidGroupText::Empty { what }),
            ("a\nb", InvalidGroupText::Control { what, character: '\n' }),
            (&long, InvalidGroupText::TooLong { what, bytes: 256 }),
        ];
        for (name, reason) in rejected {
            assert_eq!(GroupName::new(name), Err(reason));
        }
        for name in ["billing", "a b/ü", &long[..255]] {
            assert_eq!(GroupName::new(name).map(|name| name.to_string()).as_deref(), Ok(name));
        }
    }
}
