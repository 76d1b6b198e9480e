//! Admits the calls of all protocols, and reserves the memory for their messages.

use std::sync::Arc;

use crate::config::AuthorizationMode;
use crate::{Account, Core, Error, GaugeGuard, Limit, Reservation, limits};

impl Core {
    /// An empty reservation in the budget for partially received requests and large unsent responses.
    #[must_use]
    pub fn receive_memory(&self, account: &Arc<Account>) -> Reservation {
        self.received.empty(account)
    }

    /// Counts a call, stream or consumer against `limit`.
    ///
    /// # Errors
    /// If there is no room for it.
    pub fn count(&self, account: &Arc<Account>, limit: Limit) -> Result<GaugeGuard, Error> {
        let counted = self.counts.of(limit).reserve(account, 1);
        counted.map(GaugeGuard::of_pool).ok_or_else(|| self.limits.refuse(limit))
    }

    /// Counts a call of administration, which has a reserve beyond `limits.calls`.
    ///
    /// # Errors
    /// If the reserve is used up too.
    pub fn count_admin_call(&self, account: &Arc<Account>) -> Result<GaugeGuard, Error> {
        let max = self.config.limits.calls as usize + limits::RESERVED_CALLS_MAX;
        let mut counted = self.counts.of(Limit::Calls).empty(account);
        match counted.grow_to(1, max) {
            true => Ok(GaugeGuard::of_pool(counted)),
            false => Err(self.limits.refuse(Limit::Calls)),
        }
    }

    /// Counts a call that needs no credentials, and returns an empty reservation for its messages. While
    /// ACLs are enforced, these calls have their own limits, so that they cannot crowd out the
    /// authenticated clients.
    ///
    /// # Errors
    /// If too many are open already.
    pub fn count_open_call(
        &self,
        account: &Arc<Account>,
    ) -> Result<(GaugeGuard, Reservation), Error> {
        if self.authorization() != AuthorizationMode::Enforce {
            return Ok((self.count(account, Limit::Calls)?, self.receive_memory(account)));
        }
        let permit = self.security.open_calls.admit(limits::OPEN_CALLS_MAX);
        let permit = permit.ok_or_else(|| self.limits.refuse(Limit::OpenCalls))?;
        Ok((permit, self.open_calls_received.empty()))
    }

    /// The number of calls that are open.
    pub fn open_calls(&self) -> u64 {
        self.counts.of(Limit::Calls).used() as u64
    }
}
