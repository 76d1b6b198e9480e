//! Decides whether a principal may do something. Sessions and `CheckAcl` both use this function.

use std::fmt;
use std::net::IpAddr;

use tidelog_metadata::{AclTable, Requester};
use tidelog_types::AUDIT_TOPIC;
use tidelog_types::acl::{Acl, AclOperation, CLUSTER_NAME, Permission, ResourceType};
use tidelog_types::user::ADMIN_USER;

use crate::auth::{Operation, Resource};
use crate::config::SecurityConfig;

/// An operation on a resource, in the terms of ACLs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Action<'a> {
    pub(crate) operation: AclOperation,
    pub(crate) resource_type: ResourceType,
    pub(crate) name: &'a str,
}

/// The caller that a decision is about.
#[derive(Clone, Copy, Debug)]
pub struct Subject<'a> {
    /// The user, as in `User:ada`.
    pub principal: &'a str,
    /// The groups that the user's identity provider names.
    pub groups: &'a [String],
    /// The client's address, if it is known.
    pub host: Option<IpAddr>,
    /// Whether the configuration makes the user an administrator.
    pub is_admin: bool,
}

/// A decision, with its reason.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Decision<'a> {
    /// Allowed, because the caller is an administrator.
    Admin,
    /// Allowed or denied by this ACL.
    Acl(&'a Acl),
    /// Denied, because no ACL allows it.
    NoMatch,
    /// Denied, because it would change the audit topic.
    AuditTopic,
}

impl Decision<'_> {
    /// Whether the action may proceed.
    pub fn is_allowed(self) -> bool {
        match self {
            Self::Admin => true,
            Self::Acl(acl) => acl.permission == Permission::Allow,
            Self::NoMatch | Self::AuditTopic => false,
        }
    }
}

/// Whether ACLs and quotas don't apply to a principal with these groups.
pub fn is_admin(config: &SecurityConfig, principal: &str, groups: &[String]) -> bool {
    principal.strip_prefix("User:") == Some(ADMIN_USER)
        || config.admins.iter().any(|admin| admin == principal || groups.contains(admin))
}

/// Decides whether `subject` may perform `action`.
pub fn decide<'a>(acls: &'a AclTable, subject: Subject<'_>, action: Action<'_>) -> Decision<'a> {
    use AclOperation::{Alter, AlterConfigs, Create, Delete, IdempotentWrite, Write};
    use ResourceType::{Cluster, Topic};
    let Action { operation, resource_type, name } = action;
    if (resource_type, name) == (Topic, AUDIT_TOPIC) {
        match operation {
            Write | Create | Delete => return Decision::AuditTopic,
            // A shorter retention would delete events.
            Alter | AlterConfigs if !subject.is_admin => return Decision::AuditTopic,
            _ => {}
        }
    }
    if subject.is_admin {
        return Decision::Admin;
    }
    let requester = Requester::new(subject.principal, subject.groups, subject.host);
    let acl = acls.decide(requester, operation, resource_type, name).or_else(|| {
        match (operation, resource_type) {
            (Create, Topic) => acls.decide(requester, Create, Cluster, CLUSTER_NAME),
            // Every producer is idempotent by default, so it needs no second ACL (KIP-679).
            (IdempotentWrite, Cluster) => acls.allows_any(requester, Write, Topic),
            _ => None,
        }
    });
    acl.map_or(Decision::NoMatch, Decision::Acl)
}

impl<'a> Action<'a> {
    /// The action that ACLs see for an operation on a resource.
    pub fn new(operation: Operation, resource: Resource<'a>) -> Self {
        let operation = operation.in_acls(resource);
        let (resource_type, name) = match resource {
            Resource::Cluster => (ResourceType::Cluster, CLUSTER_NAME),
            Resource::Topic(name) => (ResourceType::Topic, name),
            Resource::Group(id) => (ResourceType::Group, id),
            Resource::TransactionalId(id) => (ResourceType::TransactionalId, id),
        };
        Self { operation, resource_type, name }
    }

    /// The resource as audit events name it.
    pub(crate) fn resource(self) -> String {
        match self.resource_type {
            ResourceType::Cluster => "Cluster".to_owned(),
            other => format!("{other}:{:.255}", self.name),
        }
    }
}

impl fmt::Display for Action<'_> {
    /// Writes the action as in `Write on Topic "orders"`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { operation, resource_type, name } = self;
        match resource_type {
            _ if *operation == AclOperation::IdempotentWrite => f.write_str("Write on any Topic"),
            ResourceType::Cluster => write!(f, "{operation} on Cluster"),
            // The name comes from the client, so limit its length and escape it.
            _ => write!(f, "{operation} on {resource_type} {:?}", format!("{name:.255}")),
        }
    }
}
