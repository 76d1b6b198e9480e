//! The authorization hook that every call passes through.
//!
//! Clients are not authenticated yet and everything is allowed. Authentication and ACLs can be
//! added behind [`Access`] without changing the calls.

use std::fmt;

use tidelog_proto::v1::Error;

/// The identity of a caller.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Principal {
    /// Any caller on the client listener.
    Anonymous,
    /// Any caller on the internal listener, which is assumed to be another broker.
    Broker,
}

/// The operation that a caller requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Operation {
    /// Append records.
    Write,
    /// Read records or offsets.
    Read,
    /// List a resource or read its metadata.
    Describe,
    /// Create a resource.
    Create,
    /// Delete a resource.
    Delete,
    /// Modify a resource.
    Alter,
}

/// The resource that an operation applies to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Resource<'a> {
    /// The cluster.
    Cluster,
    /// A topic, by name.
    Topic(&'a str),
    /// A consumer group, by id.
    Group(&'a str),
}

/// An authorizer: decides whether a principal may perform an operation.
pub trait Access: Send + Sync + fmt::Debug + 'static {
    /// Allows or denies a call.
    ///
    /// # Errors
    /// The error to return to the caller if the call is denied.
    fn check(
        &self,
        principal: &Principal,
        operation: Operation,
        resource: Resource<'_>,
    ) -> Result<(), Error>;
}

/// Allows everything.
#[derive(Clone, Copy, Debug, Default)]
pub struct AllowAll;

impl Access for AllowAll {
    fn check(&self, _: &Principal, _: Operation, _: Resource<'_>) -> Result<(), Error> {
        Ok(())
    }
}
