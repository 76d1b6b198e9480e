//! ACLs as table rows and JSON.

use serde::Serialize;
use tidelog_terminal::Column;
use tidelog_types::acl::Acl;

pub(super) const COLUMNS: &[Column] = &[
    Column::text("PRINCIPAL"),
    Column::text("PERMISSION"),
    Column::text("OPERATION"),
    Column::text("RESOURCE"),
    Column::text("NAME"),
    Column::text("PATTERN"),
    Column::text("HOST"),
];

#[derive(Debug, Serialize)]
pub(super) struct AclView {
    principal: String,
    permission: &'static str,
    operation: &'static str,
    resource_type: &'static str,
    name: String,
    pattern_type: &'static str,
    host: String,
}

impl From<Acl> for AclView {
    fn from(acl: Acl) -> Self {
        Self {
            principal: acl.principal,
            permission: acl.permission.name(),
            operation: acl.operation.name(),
            resource_type: acl.resource_type.name(),
            name: acl.name,
            pattern_type: acl.pattern_type.name(),
            host: acl.host,
        }
    }
}

impl AclView {
    pub(super) fn cells(&self) -> Vec<String> {
        let Self { principal, permission, operation, resource_type, name, pattern_type, host } =
            self;
        let cells: [&str; 7] =
            [principal, permission, operation, resource_type, name, pattern_type, host];
        cells.map(str::to_owned).into()
    }
}
