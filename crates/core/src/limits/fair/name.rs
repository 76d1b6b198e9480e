//! Tells which connections belong to one client.

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;

/// The longest part of a client id that counts.
const ID_CHARS_MAX: usize = 100;

/// An ending of this many hexadecimal digits and hyphens is taken to be random.
const RANDOM_CHARS_MIN: usize = 16;

/// This many ids of one length from one address are taken to come from one template.
const FAMILY_MIN: usize = 16;

/// The client that fair shares apply to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ClientName {
    User(String),
    Anonymous {
        host: Option<IpAddr>,
        id: String,
    },
    /// Many anonymous clients with ids of one length, which probably differ only in a random part.
    Family {
        host: Option<IpAddr>,
        length: usize,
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

    /// The family that an anonymous client would belong to.
    pub(crate) fn family(&self) -> Option<Self> {
        let Self::Anonymous { host, id } = self else { return None };
        Some(Self::Family { host: *host, length: id.len() })
    }

    /// Merges the connections of the clients that form a family.
    pub(crate) fn merge_families<T>(clients: BTreeMap<Self, Vec<T>>) -> BTreeMap<Self, Vec<T>> {
        let mut sizes: BTreeMap<Self, usize> = BTreeMap::new();
        for family in clients.keys().filter_map(Self::family) {
            *sizes.entry(family).or_default() += 1;
        }
        let mut merged: BTreeMap<Self, Vec<T>> = BTreeMap::new();
        for (name, connections) in clients {
            let family = name.family().filter(|family| sizes[family] >= FAMILY_MIN);
            merged.entry(family.unwrap_or(name)).or_default().extend(connections);
        }
        merged
    }
}

impl fmt::Display for ClientName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::User(name) => write!(f, "user {name:?}"),
            Self::Anonymous { host: Some(host), id } => write!(f, "client {id:?} at {host}"),
            Self::Anonymous { host: None, id } => write!(f, "client {id:?}"),
            Self::Family { host: Some(host), length } => {
                write!(f, "the clients with ids of {length} bytes at {host}")
            }
            Self::Family { host: None, length } => {
                write!(f, "the clients with ids of {length} bytes")
            }
            Self::Unknown { host: Some(host) } => write!(f, "an unidentified client at {host}"),
            Self::Unknown { host: None } => write!(f, "an unidentified client"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_ids_from_one_template_are_one_client() {
        for (leaked, expected) in [(15, 16), (16, 2), (500, 2)] {
            let ids = (0..leaked)
                .map(|number| format!("shop-{number:04x}-producer"))
                .chain(["billing".into()]);
            let mut clients = BTreeMap::new();
            clients.extend(ids.map(|id| (ClientName::anonymous(None, &id), vec![()])));
            let merged = ClientName::merge_families(clients);
            assert_eq!((merged.len(), merged.values().flatten().count()), (expected, leaked + 1));
        }
    }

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
