//! A verified identity, and the credential that proved it.

use std::sync::{Arc, Mutex};

use tidelog_auth::token::TokenHash;
use tidelog_metadata::SecurityTables;
use tidelog_types::sync::MutexExt;
use tidelog_types::user::{ANONYMOUS_USER, ScramVerifier};
use tidelog_types::{ErrorCode, GroupName, Timestamp};
use tokio::time::Instant;

use super::quotas::Usage;
use crate::{Core, Error};

const USER_PREFIX: &str = "User:";

/// A verified identity.
#[derive(Debug)]
pub(crate) struct Login {
    /// The principal, as ACLs name it: `User:NAME`.
    pub(crate) principal: String,
    /// The principals of the user's groups.
    pub(crate) groups: Arc<[String]>,
    pub(crate) proof: Proof,
    pub(crate) expires: Option<Timestamp>,
    /// Whether ACLs and quotas don't apply.
    pub(crate) is_admin: bool,
    /// What the user has used of its quotas. `None` if quotas don't apply.
    pub(crate) usage: Option<Arc<Usage>>,
    /// The consumer group for which the connection last committed from outside, and when.
    pub(crate) last_commit: Mutex<Option<(GroupName, Instant)>>,
    /// A later login of the same identity, whose credential has taken the place of this one's.
    pub(crate) renewal: Mutex<Option<Box<Self>>>,
}

/// The credential behind a login.
#[derive(Debug)]
pub(crate) enum Proof {
    None,
    /// A token whose hash is in the configuration.
    AdminToken,
    /// The id and hash of an API token.
    Token(u64, TokenHash),
    Password(ScramVerifier),
    Certificate,
    Jwt,
    /// The user has left a task to the broker, in an earlier call.
    Delegation,
}

impl Proof {
    pub(crate) const fn name(&self) -> &'static str {
        match self {
            Self::None => "none",
            Self::AdminToken | Self::Token(..) => "token",
            Self::Password(_) => "password",
            Self::Certificate => "certificate",
            Self::Jwt => "oidc",
            Self::Delegation => "delegation",
        }
    }
}

impl Login {
    pub(crate) fn new(user: &str, proof: Proof) -> Self {
        let principal = format!("{USER_PREFIX}{user}");
        Self {
            principal,
            groups: Arc::default(),
            proof,
            expires: None,
            is_admin: false,
            usage: None,
            last_commit: Mutex::default(),
            renewal: Mutex::default(),
        }
    }

    pub(crate) fn anonymous() -> Self {
        Self::new(ANONYMOUS_USER, Proof::None)
    }

    pub(crate) const fn is_anonymous(&self) -> bool {
        matches!(self.proof, Proof::None)
    }

    /// The principal without its `User:`.
    pub(crate) fn user(&self) -> &str {
        &self.principal[USER_PREFIX.len()..]
    }

    /// When the current credential expires.
    pub(crate) fn valid_until(&self) -> Option<Timestamp> {
        self.renewal.locked().as_ref().map_or(self.expires, |renewal| renewal.expires)
    }

    /// Fails if the credential has expired, or was deleted or replaced since the login.
    pub(crate) fn check(&self, core: &Core, tables: Option<&SecurityTables>) -> Result<(), Error> {
        if let Some(renewal) = &*self.renewal.locked() {
            return renewal.check(core, tables);
        }
        let exists = match &self.proof {
            Proof::Token(id, hash) => {
                tables.and_then(|it| it.token(*id)).is_some_and(|token| token.hash == hash.0)
            }
            Proof::Password(verifier) => tables
                .and_then(|it| it.user(self.user())?.verifier(verifier.mechanism))
                .is_some_and(|stored| **stored == *verifier),
            Proof::None
            | Proof::AdminToken
            | Proof::Certificate
            | Proof::Jwt
            | Proof::Delegation => true,
        };
        let problem = match self.expires {
            _ if !exists => "was deleted or replaced",
            Some(at) if at <= core.now() => "has expired",
            _ => return Ok(()),
        };
        let message = format!("the credential of {} {problem}: authenticate again", self.principal);
        Err(Error::new(ErrorCode::ReauthenticationRequired, message))
    }
}
