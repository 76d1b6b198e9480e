//! Who is calling, and what the caller may do.
//!
//! The operations and resources follow Kafka's ACLs (KIP-11). By default, a broker allows
//! everything.

use std::fmt;

use crate::network::Endpoint;

/// Decides whether a caller may do something. It is asked for every batch, so it must be fast.
pub trait Authorizer: Send + Sync + fmt::Debug + 'static {
    /// Whether `caller` may perform `operation` on `resource`.
    fn allows(&self, caller: &Caller, operation: Operation, resource: Resource<'_>) -> bool;
}

/// The default authorizer, which allows everything.
#[derive(Clone, Copy, Debug, Default)]
pub struct AllowAll;

impl Authorizer for AllowAll {
    fn allows(&self, _: &Caller, _: Operation, _: Resource<'_>) -> bool {
        true
    }
}

/// The caller of a request.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Caller {
    /// The caller's identity.
    pub principal: Principal,
    /// The listener that received the request.
    pub listener: Endpoint,
    /// The name that the client gave itself, such as gRPC's user agent. It is not verified.
    pub client_id: String,
}

/// The identity of a caller.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Principal {
    /// Any caller on the client listener or the Kafka listener.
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
