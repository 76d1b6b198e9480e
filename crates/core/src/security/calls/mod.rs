//! Manages users, tokens, ACLs and quotas, for gRPC and Kafka clients alike.
//!
//! A change is validated against the latest tables, proposed to the controller, and then confirmed
//! with every live broker. So a client can use a new credential on any broker as soon as the call
//! returns, and a revoked one on none.

pub mod acls;
mod quotas;
mod status;
mod tokens;
mod users;

use std::sync::Arc;

use tidelog_metadata::{Command, SecurityChange, SecurityTables};
use tidelog_types::ErrorCode;
use tokio::time::Instant;
use tracing::info;

pub use self::users::PasswordChange;
use super::audit::changes::Change;
use super::propagation;
use crate::auth::Operation;
use crate::cluster::rejected;
use crate::config::AuthorizationMode;
use crate::request::at_most;
use crate::{Error, Session, invalid, limits};

impl Session {
    /// Authorizes a listing, and returns the latest tables. If the controller is unavailable,
    /// returns this broker's copy.
    async fn tables_to_read(&self, operation: Operation) -> Result<Arc<SecurityTables>, Error> {
        self.authorize_strictly(operation)?;
        let cluster = self.core.cluster()?;
        if cluster.refresh().await.is_err() {
            return self.core.security_tables();
        }
        Ok(Arc::clone(cluster.machine().security()))
    }

    /// Authorizes a change, and returns the latest tables to validate it against.
    async fn tables_to_change(&self, operation: Operation) -> Result<Arc<SecurityTables>, Error> {
        self.authorize_strictly(operation)?;
        if self.core.authorization() == AuthorizationMode::Off {
            let message = format!(
                "broker {} has security.authorization = off: set it to warn or enforce first",
                self.core.config.broker()
            );
            return Err(Error::new(ErrorCode::SecurityDisabled, message));
        }
        let cluster = self.core.cluster()?;
        cluster.catch_up(Instant::now() + limits::ADMIN_TIMEOUT_DEFAULT).await?;
        Ok(Arc::clone(cluster.machine().security()))
    }

    /// Checks that `changes` would be accepted. The metadata log also stores rejected commands, so
    /// an invalid one must not be proposed.
    fn validate_changes(
        &self,
        tables: &SecurityTables,
        changes: &[SecurityChange],
    ) -> Result<(), Error> {
        at_most(changes.len(), limits::SECURITY_CHANGES_MAX, "changes")?;
        tables.changed(changes, self.core.now()).map(drop).map_err(rejected)
    }

    /// Makes `changes` atomically. Returns the brokers that did not confirm them.
    async fn commit(
        &self,
        tables: &SecurityTables,
        changes: Vec<SecurityChange>,
    ) -> Result<Vec<u32>, Error> {
        self.validate_changes(tables, &changes)?;
        if changes.is_empty() {
            return Ok(Vec::new());
        }
        let audited: Vec<_> = changes.iter().map(Change::from).collect();
        let (count, first) = (changes.len(), format!("{:?}", changes[0]));
        let (cluster, command) = (self.core.cluster()?, Command::ChangeSecurity { changes });
        let deadline = Instant::now() + limits::ADMIN_TIMEOUT_DEFAULT;
        self.audited(audited, cluster.propose(&command, deadline)).await?;
        info!(
            principal = self.login.principal,
            count, first, "changed users, tokens, ACLs or quotas"
        );
        Ok(propagation::confirm(&self.core, &cluster).await)
    }

    /// Rejects a call that carries a password or a token in plaintext over the network.
    fn require_private(&self) -> Result<(), Error> {
        if self.is_private() {
            return Ok(());
        }
        Err(invalid("passwords and tokens can be set or created only over TLS"))
    }
}
