//! Users, API tokens, ACLs and quotas. [`Command::ChangeSecurity`](crate::Command) changes them,
//! from the feature level `security` on.
//!
//! The tables hold no secret, only SCRAM verifiers and the hashes of tokens.

mod acls;
mod change;
mod encoding;

use std::collections::BTreeMap;
use std::sync::Arc;

use tidelog_types::Timestamp;
use tidelog_types::user::{QuotaKey, ScramMechanism, ScramVerifier};

pub use self::acls::{AclTable, Requester};
pub use self::change::{
    ACLS_MAX, QUOTAS_MAX, SCRAM_ITERATIONS, SecurityChange, TOKENS_MAX, USERS_MAX,
};

/// The users, tokens, ACLs and quotas of a cluster. Each table is copied only when it changes.
///
/// Invariants:
/// - Every token belongs to a user.
/// - No table exceeds its limit.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SecurityTables {
    users: Arc<BTreeMap<Arc<str>, User>>,
    tokens: Arc<BTreeMap<u64, Arc<Token>>>,
    acls: Arc<AclTable>,
    /// By key and user. The empty user name holds the default.
    quotas: Arc<BTreeMap<QuotaKey, BTreeMap<String, u64>>>,
}

inventory!(SecurityTables {
    Acls: acls;
    Quotas: quotas;
} nested: users, tokens);

/// A user that can have a password and API tokens.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct User {
    verifiers: BTreeMap<ScramMechanism, Arc<ScramVerifier>>,
}

inventory!(User {
    Users: verifiers;
});

impl User {
    /// The stored password for each mechanism that has one.
    pub fn verifiers(&self) -> impl ExactSizeIterator<Item = &Arc<ScramVerifier>> {
        self.verifiers.values()
    }

    /// The stored password for `mechanism`.
    #[must_use]
    pub fn verifier(&self, mechanism: ScramMechanism) -> Option<&Arc<ScramVerifier>> {
        self.verifiers.get(&mechanism)
    }
}

/// An API token.
#[derive(Clone, PartialEq, Eq, derive_more::Debug)]
#[debug("token {id:016x} of user {user}")]
pub struct Token {
    /// The random id, which is part of the token's text.
    pub id: u64,
    /// The user that the token authenticates as.
    pub user: String,
    /// The SHA-256 hash of the token's text.
    pub hash: [u8; 32],
    /// A note for operators.
    pub description: String,
    /// When the token was created.
    pub created: Timestamp,
    /// When the token expires, if it does.
    pub expires: Option<Timestamp>,
}

inventory!(Token {
    Tokens: id, user, hash, description, created, expires;
});

impl Token {
    /// A token that has no description and never expires.
    #[must_use]
    pub const fn new(id: u64, user: String, hash: [u8; 32], created: Timestamp) -> Self {
        Self { id, user, hash, description: String::new(), created, expires: None }
    }
}

impl SecurityTables {
    /// Looks up a user by name.
    #[must_use]
    pub fn user(&self, name: &str) -> Option<&User> {
        self.users.get(name)
    }

    /// The users, sorted by name.
    pub fn users(&self) -> impl ExactSizeIterator<Item = (&str, &User)> {
        self.users.iter().map(|(name, user)| (&**name, user))
    }

    /// Looks up a token by id. It may have expired.
    #[must_use]
    pub fn token(&self, id: u64) -> Option<&Token> {
        self.tokens.get(&id).map(Arc::as_ref)
    }

    /// The tokens, sorted by id.
    pub fn tokens(&self) -> impl ExactSizeIterator<Item = &Token> {
        self.tokens.values().map(Arc::as_ref)
    }

    /// The ACLs.
    #[must_use]
    pub fn acls(&self) -> &AclTable {
        &self.acls
    }

    /// The quota that applies to `user`: its own, or else the default.
    #[must_use]
    pub fn quota(&self, user: &str, key: QuotaKey) -> Option<u64> {
        let by_user = self.quotas.get(&key)?;
        by_user.get(user).or_else(|| by_user.get("")).copied()
    }

    /// All quotas as key, user and value, in that order. The default has an empty user name.
    pub fn quotas(&self) -> impl Iterator<Item = (QuotaKey, &str, u64)> {
        self.quotas.iter().flat_map(|(key, by_user)| {
            by_user.iter().map(|(user, value)| (*key, user.as_str(), *value))
        })
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.users.is_empty() && self.acls.is_empty() && self.quotas.is_empty()
    }

    /// Adds the entries of `newer`, which replace those with the same name or id.
    pub(crate) fn overlay(&mut self, newer: &Self) {
        Arc::make_mut(&mut self.users).extend(BTreeMap::clone(&newer.users));
        Arc::make_mut(&mut self.tokens).extend(BTreeMap::clone(&newer.tokens));
        newer.acls.iter().for_each(|acl| Arc::make_mut(&mut self.acls).insert(acl.clone()));
        for (key, user, value) in newer.quotas() {
            Arc::make_mut(&mut self.quotas).entry(key).or_default().insert(user.to_owned(), value);
        }
    }
}
