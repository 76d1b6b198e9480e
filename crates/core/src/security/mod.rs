//! Authentication, ACLs, quotas and auditing.
//!
//! # Flow
//!
//! 1. A front end creates an [`Authenticator`] for each connection, and gives it the client's
//!    credentials. Every protocol uses it, so a credential yields the same principal on all of
//!    them. `throttle` limits how fast passwords can be guessed, and `oidc` verifies JWTs.
//! 2. The result is a [`Session`](crate::Session), which holds a `login`: the principal, and the
//!    credential that proved it.
//! 3. For every call and every batch, the session checks that the credential still exists, and asks
//!    `policy` whether the ACLs allow the operation. It reports the result to `audit`, and charges
//!    the `quotas`.
//! 4. A call that waits also waits on `revocation`, which wakes it when the tables change or its
//!    credential expires.
//!
//! The users, tokens, ACLs and quotas are part of the replicated metadata, so these checks need no
//! call to another broker. `calls` changes them. `permit` authorizes a write that reaches its topic
//! indirectly, and `call_limits` bounds the concurrent calls.
//!
//! # Invariants
//!
//! - A broker uses its tables only after it has caught up with the controller once. Its own log may
//!   lack a revocation from before it restarted. Until then, only administrators can log in.
//! - A broker that loses the controller afterwards keeps its last tables.
//! - A wrong credential never falls back to the client's certificate or to anonymous access.
//! - No log line, error or audit event contains a secret, or the name of a user that doesn't exist:
//!   that name may be a mistyped password.

pub mod audit;
mod authenticator;
pub mod call_limits;
pub mod calls;
pub(crate) mod denials;
pub(crate) mod login;
pub(crate) mod oidc;
mod passwords;
pub mod permit;
pub mod policy;
pub mod propagation;
pub(crate) mod quotas;
pub(crate) mod revocation;
mod throttle;

use std::sync::Arc;

use tidelog_metadata::SecurityTables;
use tokio::sync::watch;

use self::audit::Audit;
pub use self::authenticator::{Authenticator, Probation, Transport};
use self::denials::Denials;
use self::oidc::Oidc;
pub use self::passwords::ScramExchange;
use self::quotas::Usages;
use self::throttle::LoginThrottle;
use crate::Core;
use crate::cluster::Cluster;
use crate::config::AuthorizationMode;
use crate::counters::{Counter, Gauge};
use crate::tls::warnings::Warnings;

/// The security state of one broker.
#[derive(Debug, Default)]
pub(crate) struct Security {
    /// `None` until the broker has caught up with the controller.
    pub(crate) tables: watch::Sender<Option<Arc<SecurityTables>>>,
    pub(crate) audit: Audit,
    pub(crate) denials: Denials,
    pub(crate) oidc: Oidc,
    pub(crate) throttle: LoginThrottle,
    /// The open calls that need no credentials.
    pub(crate) open_calls: Arc<Gauge>,
    usages: Usages,
    login_warnings: Warnings,
    pub(crate) failed_logins: Counter,
    pub(crate) denied: Counter,
    pub(crate) would_deny: Counter,
    pub(crate) over_quota: Counter,
}

impl Security {
    pub(crate) fn new(limits: &Arc<crate::LimitLog>) -> Self {
        let mut security = Self::default();
        security.throttle.limits = Arc::clone(limits);
        security
    }

    /// Makes sessions use the latest tables that this broker has applied.
    pub(crate) fn update(&self, cluster: &Cluster) {
        // Read the metadata inside the closure, so that concurrent calls cannot go back in time.
        self.tables.send_if_modified(|tables| {
            let latest = Arc::clone(cluster.machine().security());
            let is_same = tables.as_ref().is_some_and(|tables| Arc::ptr_eq(tables, &latest));
            let is_modified = cluster.has_caught_up() && !is_same;
            if is_modified {
                *tables = Some(latest);
            }
            is_modified
        });
    }
}

/// Catches up with the controller after the broker's start, and then follows the tables.
pub(crate) async fn follow(core: Arc<Core>, cluster: Arc<Cluster>) {
    let mut changes = cluster.machine_changes();
    cluster.catch_up_after_start().await;
    loop {
        core.security.update(&cluster);
        if changes.changed().await.is_err() {
            return;
        }
    }
}

impl Core {
    /// Whether the broker checks credentials and ACLs.
    #[must_use]
    pub const fn authorization(&self) -> AuthorizationMode {
        self.config.security.authorization
    }

    /// Whether the operator has stated that the disks are encrypted.
    #[must_use]
    pub const fn has_encrypted_disks(&self) -> bool {
        self.config.storage.encrypted_disks
    }

    /// The security tables. Fails with a retriable error until the broker has caught up.
    pub(crate) fn security_tables(&self) -> Result<Arc<SecurityTables>, crate::Error> {
        let tables = self.security.tables.borrow().clone();
        tables
            .ok_or_else(|| self.unavailable("starting, and has not loaded its users and ACLs yet"))
    }
}
