//! Authorization. Install an [`Authorizer`] with [`Broker::builder`](crate::Broker::builder).

use std::fmt;

use tidelog_core::Error;
pub use tidelog_core::auth::{AllowAll, Authorizer, Caller, Operation, Principal, Resource};

/// The former authorization interface. No broker calls it.
#[deprecated(note = "implement `Authorizer` instead")]
pub trait Access: Send + Sync + fmt::Debug + 'static {
    /// Allows or rejects a call.
    ///
    /// # Errors
    /// The error for the caller.
    fn check(
        &self,
        principal: &Principal,
        operation: Operation,
        resource: Resource<'_>,
    ) -> Result<(), Error>;
}

#[allow(deprecated)]
impl Access for AllowAll {
    fn check(&self, _: &Principal, _: Operation, _: Resource<'_>) -> Result<(), Error> {
        Ok(())
    }
}
