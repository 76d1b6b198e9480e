//! Who is calling, and what the caller may do.
//!
//! The operations and resources follow Kafka's ACLs (KIP-11). A program that embeds a broker can
//! install an [`Authorizer`], which must agree in addition to the ACLs.

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use tidelog_text::Endpoint;
use tidelog_types::acl::AclOperation;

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
    /// The network of that listener, or `None` for the default network.
    pub network: Option<Arc<str>>,
    /// The name that the client gave itself, such as gRPC's user agent. It is not verified.
    pub client_id: String,
    /// The client's IP address, if it is known.
    pub host: Option<IpAddr>,
    /// The principals of the caller's OIDC groups, such as `Group:oidc:ops`.
    pub groups: Arc<[String]>,
}

impl Caller {
    pub(crate) fn new(principal: Principal, listener: Endpoint) -> Self {
        Self {
            principal,
            listener,
            network: None,
            client_id: String::new(),
            host: None,
            groups: Arc::default(),
        }
    }
}

/// The identity of a caller.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Principal {
    /// A client without credentials, or any client while `security.authorization` is `off`.
    Anonymous,
    /// Any caller on the internal listener, which is assumed to be another broker.
    Broker,
    /// An authenticated client, with the name that follows `User:` in its principal.
    User(String),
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
    /// Read configs or quotas.
    DescribeConfigs,
    /// Change configs or quotas.
    AlterConfigs,
    /// Act as a Kafka broker. No call needs this, but Kafka clients are told whether they have it.
    ClusterAction,
}

impl Operation {
    /// The operations that apply to `resource`, as in Kafka.
    #[must_use]
    pub const fn all_on(resource: Resource<'_>) -> &'static [Self] {
        use Operation::{
            Alter, AlterConfigs, ClusterAction, Create, Delete, Describe, DescribeConfigs, Read,
            Write,
        };
        match resource {
            Resource::Cluster => {
                &[Write, Create, Alter, Describe, ClusterAction, DescribeConfigs, AlterConfigs]
            }
            Resource::Topic(_) => {
                &[Read, Write, Create, Delete, Alter, Describe, DescribeConfigs, AlterConfigs]
            }
            Resource::Group(_) => &[Read, Describe, Delete, DescribeConfigs, AlterConfigs],
            Resource::TransactionalId(_) => &[Write, Describe],
        }
    }

    /// The name that ACLs have for this operation on `resource`.
    #[must_use]
    pub fn in_acls(self, resource: Resource<'_>) -> AclOperation {
        match self {
            Self::Write if resource == Resource::Cluster => AclOperation::IdempotentWrite,
            Self::Write => AclOperation::Write,
            Self::Read => AclOperation::Read,
            Self::Describe => AclOperation::Describe,
            Self::Create => AclOperation::Create,
            Self::Delete => AclOperation::Delete,
            Self::Alter => AclOperation::Alter,
            Self::DescribeConfigs => AclOperation::DescribeConfigs,
            Self::AlterConfigs => AclOperation::AlterConfigs,
            Self::ClusterAction => AclOperation::ClusterAction,
        }
    }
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
    /// A transactional id.
    TransactionalId(&'a str),
}
