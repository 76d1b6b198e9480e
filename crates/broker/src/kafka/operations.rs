//! Reports what a caller may do with a resource (KIP-430).

use tidelog_core::Session;
use tidelog_core::auth::{Operation, Resource};
use tidelog_types::acl::AclOperation;

/// The caller's permissions on `resource`, as a bit field of Kafka's operation codes.
pub(super) fn authorized_operations(session: &Session, resource: Resource<'_>) -> i32 {
    use Operation::{Alter, AlterConfigs, Create, Delete, Describe, DescribeConfigs, Read, Write};
    let operations: &[Operation] = match resource {
        Resource::Cluster => &[Write, Create, Alter, Describe, DescribeConfigs, AlterConfigs],
        Resource::Topic(_) => {
            &[Read, Write, Create, Delete, Alter, Describe, DescribeConfigs, AlterConfigs]
        }
        _ => &[Read, Delete, Describe],
    };
    let allowed = operations.iter().filter(|operation| session.is_allowed(**operation, resource));
    let code = |operation: &Operation| AclOperation::code(operation.in_acls(resource));
    allowed.fold(0, |bits, operation| bits | 1 << code(operation))
}
