//! Changes to the security tables, and their validation.

use std::ops::RangeInclusive;
use std::sync::Arc;

use tidelog_state::Rejection;
use tidelog_types::acl::{Acl, validate_principal};
use tidelog_types::user::{QuotaKey, ScramMechanism, ScramVerifier, validate_user_name};
use tidelog_types::{ErrorCode, Timestamp};

use super::{SecurityTables, Token};

/// The most users in a cluster.
pub const USERS_MAX: usize = 10_000;

/// The most API tokens in a cluster.
pub const TOKENS_MAX: usize = 100_000;

/// The most ACLs in a cluster.
pub const ACLS_MAX: usize = 100_000;

/// The most quotas in a cluster.
pub const QUOTAS_MAX: usize = 100_000;

/// The allowed PBKDF2 iteration counts, as in Kafka.
pub const SCRAM_ITERATIONS: RangeInclusive<u32> = 4_096..=16_384;

const SALT_BYTES_MAX: usize = 256;
const DESCRIPTION_BYTES_MAX: usize = 100;

/// How long an expired token is kept, so that its client is told that it has expired.
const EXPIRED_TOKEN_RETENTION_MS: i64 = 7 * 24 * 3_600_000;

/// One change to the security tables. Applying a change twice has the same effect as applying it
/// once, and deleting something that doesn't exist succeeds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SecurityChange {
    /// Creates a user without a password, unless it exists.
    AddUser(String),
    /// Deletes a user and its tokens.
    DeleteUser(String),
    /// Sets an existing user's password for one mechanism.
    SetVerifier(String, ScramVerifier),
    /// Removes a user's password for one mechanism.
    DeleteVerifier(String, ScramMechanism),
    /// Adds a token for an existing user, and drops the tokens that expired over a week ago.
    AddToken(Token),
    /// Deletes the token with this id.
    DeleteToken(u64),
    /// Adds an ACL.
    AddAcl(Acl),
    /// Deletes an ACL.
    DeleteAcl(Acl),
    /// Deletes all ACLs of a principal.
    DeleteAclsOf(String),
    /// Sets or removes a user's quota. The empty user name stands for the default.
    SetQuota(String, QuotaKey, Option<u64>),
}

impl SecurityChange {
    /// Checks the parts of the change that don't depend on the tables.
    ///
    /// # Errors
    /// Says which value is invalid.
    pub fn validate(&self) -> Result<(), Rejection> {
        let invalid = |message: String| Rejection::new(ErrorCode::InvalidRequest, message);
        match self {
            Self::AddUser(name) => validate_user_name(name).map_err(unacceptable),
            Self::SetVerifier(_, verifier) => validate_verifier(verifier),
            Self::AddToken(Token { description, .. })
                if description.len() > DESCRIPTION_BYTES_MAX
                    || description.contains(char::is_control) =>
            {
                Err(invalid(format!(
                    "a token's description must have at most {DESCRIPTION_BYTES_MAX} bytes and no \
                     control characters"
                )))
            }
            Self::AddAcl(acl) => acl.validate().map_err(|err| invalid(err.to_string())),
            Self::SetQuota(_, key, Some(0)) => {
                Err(invalid(format!("the quota {} must be at least 1", key.name())))
            }
            Self::SetQuota(user, ..) if user.starts_with("User:") || user == "*" => {
                let user = format!("{user:.64}");
                Err(invalid(format!("a quota needs a user name such as alice, not {user:?}")))
            }
            Self::SetQuota(user, ..) if !user.is_empty() => {
                validate_principal(&format!("User:{user}")).map_err(|err| invalid(err.to_string()))
            }
            _ => Ok(()),
        }
    }
}

fn validate_verifier(verifier: &ScramVerifier) -> Result<(), Rejection> {
    let ScramVerifier { mechanism, iterations, salt, stored_key, server_key, .. } = verifier;
    if !SCRAM_ITERATIONS.contains(iterations) {
        let (min, max) = SCRAM_ITERATIONS.into_inner();
        return Err(unacceptable(format!("iterations must be {min} to {max}, not {iterations}")));
    }
    if !(1..=SALT_BYTES_MAX).contains(&salt.len()) {
        return Err(unacceptable(format!("the salt must have 1 to {SALT_BYTES_MAX} bytes")));
    }
    if [stored_key.len(), server_key.len()] != [mechanism.key_bytes(); 2] {
        return Err(unacceptable(format!("the keys do not fit {}", mechanism.name())));
    }
    Ok(())
}

fn unacceptable(problem: impl ToString) -> Rejection {
    Rejection::new(ErrorCode::UnacceptableCredential, problem.to_string())
}

impl SecurityTables {
    /// Returns a copy of the tables with all of `changes` applied in order.
    ///
    /// # Errors
    /// If a change is invalid, or a table would exceed its limit.
    pub fn changed(&self, changes: &[SecurityChange], now: Timestamp) -> Result<Self, Rejection> {
        let mut tables = self.clone();
        for change in changes {
            if matches!(change, SecurityChange::AddToken(_)) {
                let cutoff = Timestamp(now.0.saturating_sub(EXPIRED_TOKEN_RETENTION_MS));
                tables.retain_tokens(|token| token.expires.is_none_or(|at| at > cutoff));
            }
            tables.apply(change.clone())?;
        }
        tables.check_limits()?;
        Ok(tables)
    }

    pub(super) fn apply(&mut self, change: SecurityChange) -> Result<(), Rejection> {
        change.validate()?;
        match change {
            SecurityChange::AddUser(name) => {
                Arc::make_mut(&mut self.users).entry(name.into()).or_default();
            }
            SecurityChange::DeleteUser(name) => {
                Arc::make_mut(&mut self.users).remove(name.as_str());
                self.retain_tokens(|token| token.user != name);
            }
            SecurityChange::SetVerifier(name, verifier) => {
                let user = Arc::make_mut(&mut self.users).get_mut(name.as_str());
                let user = user.ok_or_else(|| Self::unknown_user(&name))?;
                user.verifiers.insert(verifier.mechanism, Arc::new(verifier));
            }
            SecurityChange::DeleteVerifier(name, mechanism) => {
                if let Some(user) = Arc::make_mut(&mut self.users).get_mut(name.as_str()) {
                    user.verifiers.remove(&mechanism);
                }
            }
            SecurityChange::AddToken(token) => {
                self.user(&token.user).ok_or_else(|| Self::unknown_user(&token.user))?;
                Arc::make_mut(&mut self.tokens).insert(token.id, Arc::new(token));
            }
            SecurityChange::DeleteToken(id) => _ = Arc::make_mut(&mut self.tokens).remove(&id),
            SecurityChange::AddAcl(acl) => Arc::make_mut(&mut self.acls).insert(acl),
            SecurityChange::DeleteAcl(acl) => Arc::make_mut(&mut self.acls).remove(&acl),
            SecurityChange::DeleteAclsOf(principal) => {
                Arc::make_mut(&mut self.acls).remove_principal(&principal);
            }
            SecurityChange::SetQuota(user, key, value) => {
                let quotas = Arc::make_mut(&mut self.quotas);
                let by_user = quotas.entry(key).or_default();
                match value {
                    Some(value) => by_user.insert(user, value),
                    None => by_user.remove(&user),
                };
                quotas.retain(|_, by_user| !by_user.is_empty());
            }
        }
        Ok(())
    }

    /// The rejection for a user that doesn't exist.
    #[must_use]
    pub fn unknown_user(name: &str) -> Rejection {
        let name = format!("{name:.255}");
        Rejection::new(ErrorCode::ResourceNotFound, format!("user {name:?} does not exist"))
    }

    fn retain_tokens(&mut self, keep: impl Fn(&Token) -> bool) {
        if !self.tokens().all(&keep) {
            Arc::make_mut(&mut self.tokens).retain(|_, token| keep(token));
        }
    }

    pub(crate) fn check_limits(&self) -> Result<(), Rejection> {
        let sizes = [
            ("users", self.users.len(), USERS_MAX),
            ("tokens", self.tokens.len(), TOKENS_MAX),
            ("ACLs", self.acls.len(), ACLS_MAX),
            ("quotas", self.quotas.values().map(|by_user| by_user.len()).sum(), QUOTAS_MAX),
        ];
        let Some((what, count, max)) = sizes.into_iter().find(|(_, count, max)| count > max) else {
            return Ok(());
        };
        let message = format!("the cluster would have {count} {what}, above its limit of {max}");
        Err(Rejection::new(ErrorCode::InvalidRequest, message))
    }
}
