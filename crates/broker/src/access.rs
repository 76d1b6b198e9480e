//! Authorization. Install an [`Authorizer`] with [`Broker::builder`](crate::Broker::builder).

pub use tidelog_core::auth::{AllowAll, Authorizer, Caller, Operation, Principal, Resource};
