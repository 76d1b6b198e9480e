//! Access control lists.

use tidelog_proto::v1;
use tidelog_types::BrokerId;
use tidelog_types::acl::{Acl, AclFilter, AclOperation, ResourceType};

use super::calls::{IfUnknown, Stub, invalid_response, non_empty};
use super::{Applied, Security, brokers};
use crate::Error;

/// The result of deleting ACLs.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct DeletedAcls {
    /// The deleted ACLs.
    pub acls: Vec<Acl>,
    /// Whether an interrupted attempt may have deleted ACLs that `acls` does not list.
    pub maybe_incomplete: bool,
    /// The brokers that did not confirm the change.
    pub unconfirmed: Vec<BrokerId>,
}

/// A request for [`Security::check_acl`] to decide on.
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use]
pub struct AclCheck(v1::CheckAclRequest);

impl AclCheck {
    /// Asks whether `principal`, such as `User:alice`, may do `operation` on the resource `name`.
    /// For the cluster, the name is ignored.
    pub fn new(
        principal: impl Into<String>,
        operation: AclOperation,
        resource_type: ResourceType,
        name: impl Into<String>,
    ) -> Self {
        Self(v1::CheckAclRequest {
            principal: principal.into(),
            operation: operation.code().into(),
            resource_type: resource_type.code().into(),
            name: name.into(),
            ..v1::CheckAclRequest::default()
        })
    }

    /// Sets the principals of the caller's OIDC groups, such as `Group:oidc:ops`.
    pub fn groups(mut self, groups: impl IntoIterator<Item = impl Into<String>>) -> Self {
        self.0.groups = groups.into_iter().map(Into::into).collect();
        self
    }

    /// Sets the caller's IP address. Without one, only the ACLs for all hosts apply.
    pub fn host(mut self, host: impl Into<String>) -> Self {
        self.0.host = host.into();
        self
    }
}

/// Whether a request is allowed when ACLs are enforced, and why.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct AclDecision {
    /// Whether the request is allowed.
    pub allowed: bool,
    /// The deciding ACL, if an ACL decided.
    pub acl: Option<Acl>,
    /// One line that explains the decision.
    pub reason: String,
}

impl Security {
    /// Adds up to 10,000 ACLs. Adding one that exists has no effect.
    ///
    /// # Errors
    /// If an ACL is invalid. None is added then.
    pub async fn create_acls(&self, acls: impl IntoIterator<Item = Acl>) -> Result<Applied, Error> {
        let encode = |acl: Acl| non_empty("host", Some(&acl.host)).map(|_| acl.into());
        let acls = acls.into_iter().map(encode).collect::<Result<_, _>>()?;
        let request = v1::CreateAclsRequest { acls };
        let sent = self.change(request, |mut stub, it| async move { stub.create_acls(it).await });
        Ok(Applied::new(sent.await?.unconfirmed_broker_ids))
    }

    /// Deletes the ACLs that match any of the filters. An [`Acl`] converts to the filter that
    /// selects only itself.
    ///
    /// # Errors
    /// If there are more than 1,000 filters, or they select more than 10,000 ACLs.
    pub async fn delete_acls(
        &self,
        filters: impl IntoIterator<Item = impl Into<AclFilter>>,
    ) -> Result<DeletedAcls, Error> {
        self.request_deletion(encode_filters(filters)?, false).await
    }

    /// Returns the ACLs that [`Security::delete_acls`] would delete, without deleting them.
    ///
    /// # Errors
    /// The same as [`Security::delete_acls`].
    pub async fn plan_delete_acls(
        &self,
        filters: impl IntoIterator<Item = impl Into<AclFilter>>,
    ) -> Result<Vec<Acl>, Error> {
        Ok(self.request_deletion(encode_filters(filters)?, true).await?.acls)
    }

    /// Lists the ACLs that `filter` selects, sorted by principal and resource. The default filter
    /// selects all.
    ///
    /// # Errors
    /// See [`Security`].
    pub async fn acls(&self, filter: AclFilter) -> Result<Vec<Acl>, Error> {
        let request = v1::ListAclsRequest { filter: Some(encode_filter(filter)?) };
        let sent = self.read(request, |mut stub, it| async move { stub.list_acls(it).await });
        sent.await?.acls.into_iter().map(decode).collect()
    }

    /// Decides whether a request is allowed when ACLs are enforced.
    ///
    /// # Errors
    /// `INVALID_REQUEST` if the principal or the host is malformed.
    pub async fn check_acl(&self, check: AclCheck) -> Result<AclDecision, Error> {
        let sent = self.read(check.0, |mut stub, it| async move { stub.check_acl(it).await });
        let v1::CheckAclResponse { allowed, acl, reason } = sent.await?;
        Ok(AclDecision { allowed, acl: acl.map(decode).transpose()?, reason })
    }

    async fn request_deletion(
        &self,
        filters: Vec<v1::Acl>,
        validate_only: bool,
    ) -> Result<DeletedAcls, Error> {
        let request = v1::DeleteAclsRequest { filters, validate_only };
        let call = |mut stub: Stub, it| async move { stub.delete_acls(it).await };
        let changed = self.change_with(IfUnknown::Retry, request, call).await?;
        Ok(DeletedAcls {
            acls: changed.response.acls.into_iter().map(decode).collect::<Result<_, _>>()?,
            maybe_incomplete: changed.maybe_repeated,
            unconfirmed: brokers(changed.response.unconfirmed_broker_ids),
        })
    }
}

fn encode_filters(
    filters: impl IntoIterator<Item = impl Into<AclFilter>>,
) -> Result<Vec<v1::Acl>, Error> {
    filters.into_iter().map(|filter| encode_filter(filter.into())).collect()
}

fn encode_filter(filter: AclFilter) -> Result<v1::Acl, Error> {
    non_empty("principal", filter.principal.as_deref())?;
    non_empty("name", filter.name.as_deref())?;
    non_empty("host", filter.host.as_deref())?;
    Ok(filter.into())
}

fn decode(acl: v1::Acl) -> Result<Acl, Error> {
    Acl::try_from(acl).map_err(|error| invalid_response(error.message))
}
