//! Users: their names, password mechanisms and quotas.

/// The user that the administrator's token authenticates as.
pub const ADMIN_USER: &str = "admin";

/// The user of a client that presents no credentials.
pub const ANONYMOUS_USER: &str = "ANONYMOUS";

/// The longest user name, in bytes.
pub const USER_NAME_BYTES_MAX: usize = 255;

/// Checks the name of a user that has a password or tokens. It cannot contain `:` or `=`, so it
/// differs from the name of every OIDC subject (`oidc:NAME`) and certificate (`CN=NAME`).
///
/// # Errors
/// Says what is wrong with the name.
pub fn validate_user_name(name: &str) -> Result<(), InvalidUserName> {
    let is_forbidden = |c: char| c.is_control() || matches!(c, ':' | '=' | '*');
    let problem = if !(1..=USER_NAME_BYTES_MAX).contains(&name.len()) {
        format!("a user name must have 1 to {USER_NAME_BYTES_MAX} bytes")
    } else if let Some(character) = name.chars().find(|c| is_forbidden(*c)) {
        format!("user name {name:?} contains {character:?}, which is not allowed")
    } else if name.trim() != name {
        format!("user name {name:?} starts or ends with a space")
    } else if name == ADMIN_USER || name == ANONYMOUS_USER {
        format!("the user name {name} is reserved: choose another")
    } else {
        return Ok(());
    };
    Err(InvalidUserName(problem))
}

/// Why a user name is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct InvalidUserName(String);

/// A SCRAM mechanism (RFC 7677, KIP-84).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum ScramMechanism {
    /// `SCRAM-SHA-256`.
    Sha256,
    /// `SCRAM-SHA-512`.
    Sha512,
}

impl ScramMechanism {
    /// All mechanisms.
    pub const ALL: &'static [Self] = &[Self::Sha256, Self::Sha512];

    /// The name in SASL.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Sha256 => "SCRAM-SHA-256",
            Self::Sha512 => "SCRAM-SHA-512",
        }
    }

    /// The number in Kafka's protocol and on disk.
    #[must_use]
    pub const fn code(self) -> u8 {
        match self {
            Self::Sha256 => 1,
            Self::Sha512 => 2,
        }
    }

    /// The mechanism with this number, if there is one.
    #[must_use]
    pub fn from_code(code: impl Into<i32>) -> Option<Self> {
        let code = code.into();
        Self::ALL.iter().copied().find(|it| i32::from(it.code()) == code)
    }

    /// The length of the mechanism's hashes and keys.
    #[must_use]
    pub const fn key_bytes(self) -> usize {
        match self {
            Self::Sha256 => 32,
            Self::Sha512 => 64,
        }
    }
}

/// The stored form of a password (RFC 5802, section 3). It allows guessing the password offline, so
/// its `Debug` output omits the keys.
#[derive(Clone, PartialEq, Eq, derive_more::Debug)]
#[non_exhaustive]
#[debug("{} with {iterations} iterations", self.mechanism.name())]
pub struct ScramVerifier {
    /// The mechanism.
    pub mechanism: ScramMechanism,
    /// The number of PBKDF2 iterations.
    pub iterations: u32,
    /// The salt.
    pub salt: Vec<u8>,
    /// The key that verifies the client's proof.
    pub stored_key: Vec<u8>,
    /// The key with which the broker proves that it has the verifier.
    pub server_key: Vec<u8>,
}

impl ScramVerifier {
    /// Creates a verifier from its parts. `keys` is the stored key followed by the server key.
    #[must_use]
    pub fn new(
        mechanism: ScramMechanism,
        iterations: u32,
        salt: Vec<u8>,
        keys: [Vec<u8>; 2],
    ) -> Self {
        let [stored_key, server_key] = keys;
        Self { mechanism, iterations, salt, stored_key, server_key }
    }
}

/// A limit on what one user may use on each broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum QuotaKey {
    /// Bytes produced per second.
    ProduceRate,
    /// Bytes fetched per second.
    FetchRate,
    /// Partitions created per second.
    CreationRate,
    /// Open connections.
    Connections,
}

impl QuotaKey {
    /// All keys.
    pub const ALL: &'static [Self] =
        &[Self::ProduceRate, Self::FetchRate, Self::CreationRate, Self::Connections];

    /// The key's name in both protocols and on disk. The three rates have Kafka's names.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::ProduceRate => "producer_byte_rate",
            Self::FetchRate => "consumer_byte_rate",
            Self::CreationRate => "controller_mutation_rate",
            Self::Connections => "max_connections",
        }
    }

    /// The key with this name, if there is one.
    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|key| key.name() == name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_user_name_cannot_look_like_another_kind_of_principal() {
        for name in ["", "admin", "ANONYMOUS", "oidc:a", "CN=a", "*", "a\n", " a"] {
            assert!(validate_user_name(name).is_err(), "{name:?}");
        }
        for name in ["alice", "a,b", "zoë", "svc@example.com", "Admin"] {
            assert_eq!(validate_user_name(name), Ok(()));
        }
    }
}
