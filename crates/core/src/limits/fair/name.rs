//! Tells which connections belong to one client.

use std::fmt;
use std::net::IpAddr;

/// The longest part of a client id that counts.
const ID_CHARS_MAX: usize = 100;

/// An ending of this many hexadecimal digits and hyphens is taken to be random.
const RANDOM_CHARS_MIN: usize = 16;

/// The client that fair shares apply to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ClientName {
    User(String),
    Anonymous {
        host: Option<IpAddr>,
        id: String,
    },
    /// The connections from one address that have not yet said who they are.
    Unknown {
        host: Option<IpAddr>,
    },
}

impl ClientName {
    /// A leak often has a new id for each connection, such as `producer-17` or one that ends in a UUID.
    pub(crate) fn anonymous(host: Option<IpAddr>, id: &str) -> Self {
        let without_random =
            id.trim_end_matches(|char: char| char.is_ascii_hexdigit() || char == '-');
        let without_number = id.trim_end_matches(|char: char| char.is_ascii_digit());
        let id = match id.len() - without_random.len() {
            RANDOM_CHARS_MIN.. => without_random,
            // It ends in a version.
            _ if without_number.ends_with('.') => id,
            _ => without_number,
        };
        Self::Anonymous { host, id: id.chars().take(ID_CHARS_MAX).collect() }
    }
}

impl fmt::Display for ClientName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::User(name) => write!(f, "user {name:?}"),
            Self::Anonymous { host: Some(host), id } => write!(f, "client {id:?} at {host}"),
            Self::Anonymous { host: None, id } => write!(f, "client {id:?}"),
            Self::Unknown { host: Some(host) } => write!(f, "an unidentified client at {host}"),
            Self::Unknown { host: None } => write!(f, "an unidentified client"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_number_or_a_uuid_at_the_end_of_an_id_does_not_count() {
        for (id, expected) in [
            ("producer-17", r#"client "producer-""#),
            ("shop-0b984a3d-d8a0-42f3-b055-db05a014123f", r#"client "shop""#),
            ("tidelog-cli tonic/0.14.9", r#"client "tidelog-cli tonic/0.14.9""#),
            ("feed\n", r#"client "feed\n""#),
        ] {
            assert_eq!(ClientName::anonymous(None, id).to_string(), expected);
        }
    }
}
