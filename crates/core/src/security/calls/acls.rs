//! Creates, lists, deletes and explains ACLs.

use std::sync::Arc;

use tidelog_metadata::{SecurityChange, SecurityTables};
use tidelog_proto::v1::{
    CheckAclRequest, CheckAclResponse, CreateAclsRequest, CreateAclsResponse, DeleteAclsRequest,
    DeleteAclsResponse, ListAclsRequest, ListAclsResponse,
};
use tidelog_types::AUDIT_TOPIC;
use tidelog_types::acl::{
    Acl, AclFilter, AclOperation, CLUSTER_NAME, ResourceType, validate_principal,
};

use crate::auth::Operation;
use crate::request::{at_most, task_failed};
use crate::security::policy::{Action, Decision, Subject, decide, is_admin};
use crate::{Error, Session, invalid, limits};

/// The change that creates `acl`, if it is valid for a new rule.
pub fn add_acl(acl: tidelog_proto::v1::Acl) -> Result<SecurityChange, Error> {
    let acl = Acl::try_from(acl)?;
    acl.validate_new().map_err(|err| invalid(err.to_string()))?;
    Ok(SecurityChange::AddAcl(acl))
}

impl Session {
    pub(crate) async fn handle_create_acls(
        &self,
        request: CreateAclsRequest,
    ) -> Result<CreateAclsResponse, Error> {
        let tables = self.tables_to_change(Operation::Alter).await?;
        at_most(request.acls.len(), limits::SECURITY_CHANGES_MAX, "ACLs")?;
        let changes = request.acls.into_iter().map(add_acl).collect::<Result<_, _>>()?;
        Ok(CreateAclsResponse { unconfirmed_broker_ids: self.commit(&tables, changes).await? })
    }

    pub(crate) async fn handle_delete_acls(
        &self,
        request: DeleteAclsRequest,
    ) -> Result<DeleteAclsResponse, Error> {
        let tables = self.tables_to_change(Operation::Alter).await?;
        at_most(request.filters.len(), limits::ACL_FILTERS_MAX, "filters")?;
        let filters =
            request.filters.into_iter().map(AclFilter::try_from).collect::<Result<_, _>>()?;
        let acls = self.select_acls(&tables, filters).await?;
        at_most(acls.len(), limits::SECURITY_CHANGES_MAX, "ACLs to delete")?;
        let mut unconfirmed_broker_ids = Vec::new();
        if !request.validate_only {
            let changes = acls.iter().cloned().map(SecurityChange::DeleteAcl).collect();
            unconfirmed_broker_ids = self.commit(&tables, changes).await?;
        }
        Ok(DeleteAclsResponse {
            acls: acls.into_iter().map(Into::into).collect(),
            unconfirmed_broker_ids,
        })
    }

    pub(crate) async fn handle_list_acls(
        &self,
        request: ListAclsRequest,
    ) -> Result<ListAclsResponse, Error> {
        let tables = self.tables_to_read(Operation::Describe).await?;
        let acls =
            self.select_acls(&tables, vec![request.filter.unwrap_or_default().try_into()?]).await?;
        Ok(ListAclsResponse { acls: acls.into_iter().map(Into::into).collect() })
    }

    /// The ACLs that any of `filters` selects. This visits every ACL, so it runs off the async
    /// workers.
    async fn select_acls(
        &self,
        tables: &Arc<SecurityTables>,
        filters: Vec<AclFilter>,
    ) -> Result<Vec<Acl>, Error> {
        let tables = Arc::clone(tables);
        let is_selected = move |acl: &&Acl| filters.iter().any(|filter| filter.selects(acl));
        let select = move || tables.acls().iter().filter(is_selected).cloned().collect();
        self.core.env.blocking(select).await.map_err(task_failed)
    }

    pub(crate) async fn handle_check_acl(
        &self,
        request: CheckAclRequest,
    ) -> Result<CheckAclResponse, Error> {
        let tables = self.tables_to_read(Operation::Describe).await?;
        let CheckAclRequest { principal, groups, host, .. } = &request;
        at_most(groups.len(), limits::ACL_FILTERS_MAX, "groups")?;
        let mut principals = groups.iter().chain([principal]);
        principals
            .try_for_each(|it| validate_principal(it))
            .map_err(|err| invalid(err.to_string()))?;
        let host = (!host.is_empty()).then(|| host.parse()).transpose();
        let host = host.map_err(|_| invalid("the host must be an IP address"))?;
        let is_admin = is_admin(&self.core.config.security, principal, groups);
        let action = action(&request)?;
        let decision = decide(tables.acls(), Subject { principal, groups, host, is_admin }, action);
        let (acl, reason) = match decision {
            Decision::Admin => (None, format!("{principal} is an administrator")),
            Decision::Acl(acl) => (Some(acl.clone().into()), format!("the ACL `{acl}` applies")),
            Decision::NoMatch => (None, format!("no ACL allows {action} for {principal}")),
            Decision::AuditTopic => {
                (None, format!("clients cannot change the topic {AUDIT_TOPIC}"))
            }
        };
        Ok(CheckAclResponse { allowed: decision.is_allowed(), acl, reason })
    }
}

fn action(request: &CheckAclRequest) -> Result<Action<'_>, Error> {
    let operation =
        AclOperation::from_code(request.operation).filter(|it| *it != AclOperation::All);
    let operation =
        operation.ok_or_else(|| invalid("name one operation to check, other than All"))?;
    let resource_type = ResourceType::from_code(request.resource_type);
    let resource_type =
        resource_type.ok_or_else(|| invalid("the resource type is missing or unknown"))?;
    let name = if resource_type == ResourceType::Cluster { CLUSTER_NAME } else { &request.name };
    Ok(Action { operation, resource_type, name })
}
