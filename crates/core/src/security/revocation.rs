//! Wakes the calls and streams that are waiting, so that they check their access again.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use tidelog_metadata::SecurityTables;
use tokio::sync::watch;
use tokio::time::timeout;

use crate::auth::{Operation, Resource};
use crate::config::AuthorizationMode;
use crate::{Error, Session};

/// Notices the events that can take away a session's access. Create it before checking the access,
/// so that no event is missed.
#[derive(Clone, Debug)]
pub(crate) struct AccessWatch(Option<watch::Receiver<Option<Arc<SecurityTables>>>>);

impl AccessWatch {
    /// Completes when the security tables change or the session's credential expires. Cancel safe.
    pub(crate) async fn changed(&mut self, session: &Session) {
        let Some(tables) = &mut self.0 else { return std::future::pending().await };
        // `changed` cannot fail, because the session keeps the sender alive.
        match session.expires_in() {
            Some(left) => drop(timeout(left + Duration::from_millis(1), tables.changed()).await),
            None => drop(tables.changed().await),
        }
    }
}

impl Session {
    pub(crate) fn watch_access(&self) -> AccessWatch {
        let is_checked = self.core.authorization() != AuthorizationMode::Off && !self.is_broker();
        AccessWatch(is_checked.then(|| self.core.security.tables.subscribe()))
    }

    /// How long the session's credential remains valid, if it expires.
    #[must_use]
    pub fn expires_in(&self) -> Option<Duration> {
        let left = self.login.valid_until()?.0.saturating_sub(self.core.now().0);
        Some(Duration::from_millis(left.try_into().unwrap_or(0)))
    }

    /// Completes when the session's credential is deleted, is replaced or expires.
    #[inline(never)]
    pub fn revoked(&self) -> BoxFuture<'static, Error> {
        let session = self.clone();
        Box::pin(async move { session.first_error(|| session.check_login()).await })
    }

    /// Runs `call`, and cancels it if the caller loses the permission that it has.
    pub(crate) async fn while_authorized<T>(
        &self,
        operation: Operation,
        resource: Resource<'_>,
        call: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        tokio::select! {
            biased;
            error = self.first_error(|| self.authorize(operation, resource)) => Err(error),
            result = call => result,
        }
    }

    /// Runs `check` now and after every change of access, until it fails.
    pub async fn first_error(&self, check: impl Fn() -> Result<(), Error>) -> Error {
        let mut access = self.watch_access();
        loop {
            if let Err(error) = check() {
                return error;
            }
            access.changed(self).await;
        }
    }
}
