//! Tells a caller who it is, and an operator what enforcing the ACLs would deny.

use tidelog_proto::v1::{
    DescribeSecurityRequest, DescribeSecurityResponse, WhoAmIRequest, WhoAmIResponse,
};

use crate::auth::{Operation, Resource};
use crate::{Core, Error, Session};

impl Session {
    pub(crate) async fn handle_who_am_i(&self, _: WhoAmIRequest) -> Result<WhoAmIResponse, Error> {
        let login = &self.login;
        Ok(WhoAmIResponse {
            principal: login.principal.clone(),
            groups: login.groups.to_vec(),
            method: login.proof.name().to_owned(),
            is_admin: login.is_admin,
            expires_time_ms: login.expires.map(|at| at.0),
            authorization: self.core.authorization().word().to_owned(),
        })
    }

    pub(crate) async fn handle_describe_security(
        &self,
        _: DescribeSecurityRequest,
    ) -> Result<DescribeSecurityResponse, Error> {
        self.authorize(Operation::Describe, Resource::Cluster)?;
        let tables = self.core.security_tables().unwrap_or_default();
        Ok(DescribeSecurityResponse {
            broker_id: self.core.config.broker().0,
            authorization: self.core.authorization().word().to_owned(),
            denials: self.core.security.denials.list(tables.acls()),
            warnings: self.core.security_warnings(),
        })
    }
}

impl Core {
    /// This broker's security problems, one line each.
    pub(crate) fn security_warnings(&self) -> Vec<String> {
        Vec::from_iter(self.security.oidc.problem())
    }
}
