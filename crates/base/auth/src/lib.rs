//! Parses and verifies credentials. The cryptography is `ring`'s.
//!
//! This crate does no I/O, and takes the time and random values as arguments. It doesn't know which
//! users exist: `tidelog-core` looks them up, and limits the rate of attempts.
//!
//! | Module | Verifies |
//! |---|---|
//! | [`scram`] | passwords, in a SCRAM exchange or sent in full |
//! | [`token`] | API tokens |
//! | [`jwt`] | the access tokens of an OIDC provider |
//!
//! [`Credentials`] is what a client sends in a single message: an HTTP header, SASL PLAIN or SASL
//! OAUTHBEARER.
//!
//! # Invariants
//!
//! - No error and no `Debug` output contains a password, token or key.
//! - Secrets and their hashes are compared in constant time.

mod credentials;
pub mod jwt;
pub mod scram;
pub mod token;

pub use credentials::Credentials;

/// Why a credential was rejected. The message is safe to log and to send to the client.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Rejected(String);

impl Rejected {
    fn new(reason: impl Into<String>) -> Self {
        Self(reason.into())
    }
}
