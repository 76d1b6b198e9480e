//! Reports what a caller may do with a resource (KIP-430).

use tidelog_listener::Session;
use tidelog_listener::auth::{Operation, Resource};
use tidelog_types::acl::AclOperation;

/// The caller's permissions on `resource`, as a bit field of Kafka's operation codes.
pub(crate) fn authorized_operations(session: &Session, resource: Resource<'_>) -> i32 {
    let operations = Operation::all_on(resource).iter();
    let allowed = operations.filter(|operation| session.is_allowed(**operation, resource));
    let code = |operation: &Operation| AclOperation::code(operation.in_acls(resource));
    allowed.fold(0, |bits, operation| bits | 1 << code(operation))
}

/// The caller's permissions on a group, or `i32::MIN` if the client did not ask for them.
pub(crate) fn group_operations(session: &Session, id: &str, is_requested: bool) -> i32 {
    if is_requested { authorized_operations(session, Resource::Group(id)) } else { i32::MIN }
}

/// The caller's permissions on the cluster, or `i32::MIN` if the client did not ask for them. As in
/// Kafka, a caller that may not describe the cluster is told of none.
pub(crate) fn cluster_operations(session: &Session, is_requested: bool) -> i32 {
    if !is_requested {
        i32::MIN
    } else if session.is_allowed(Operation::Describe, Resource::Cluster) {
        authorized_operations(session, Resource::Cluster)
    } else {
        0
    }
}
