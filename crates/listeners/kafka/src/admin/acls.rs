//! `CreateAcls`, `DeleteAcls` and `DescribeAcls` (KIP-140).

use std::collections::{BTreeMap, BTreeSet};

use tidelog_kafka_wire::code;
use tidelog_kafka_wire::messages::create_acls::{AclCreation, AclCreationResult};
use tidelog_kafka_wire::messages::delete_acls::{
    DeleteAclsFilter, DeleteAclsFilterResult, DeleteAclsMatchingAcl,
};
use tidelog_kafka_wire::messages::describe_acls::{AclDescription, DescribeAclsResource};
use tidelog_kafka_wire::messages::{
    CreateAclsRequest, CreateAclsResponse, DeleteAclsRequest, DeleteAclsResponse,
    DescribeAclsRequest, DescribeAclsResponse,
};
use tidelog_listener::config::AuthorizationMode;
use tidelog_proto::v1;
use tidelog_types::CollectTree;
use tidelog_types::acl::{Acl, AclFilter};

use super::failure::{Failure, fields};
use crate::Context;

/// Kafka's number for "any" in a filter. gRPC uses 0, which Kafka calls "unknown".
const ANY: i8 = 1;

/// Kafka's resource types for delegation tokens and users. Tidelog has no such ACLs.
const UNUSED_RESOURCE_TYPES: [i8; 2] = [6, 7];

pub(crate) async fn create_acls(cx: &Context, request: CreateAclsRequest) -> CreateAclsResponse {
    let parsed: Vec<_> = request.creations.into_iter().map(parse_acl).collect();
    let acls = parsed.iter().flatten().cloned().map(Into::into).collect();
    let created =
        async { Ok(enabled(cx)?.session.create_acls(v1::CreateAclsRequest { acls }).await?) };
    let created: Result<_, Failure> = created.await.map(drop);
    let result = |parsed| {
        let (error_code, error_message) = fields(&created.clone().and(parsed));
        AclCreationResult { error_code, error_message }
    };
    CreateAclsResponse { results: parsed.into_iter().map(result).collect(), ..Default::default() }
}

pub(crate) async fn delete_acls(cx: &Context, request: DeleteAclsRequest) -> DeleteAclsResponse {
    let parsed: Vec<_> = request.filters.into_iter().map(parse_filter).collect();
    let filters = parsed.iter().flatten().flatten().cloned().map(Into::into).collect();
    let request = v1::DeleteAclsRequest { filters, validate_only: false };
    let deleted = async { Ok(enabled(cx)?.session.delete_acls(request).await?.acls) };
    // Report each ACL once, for the first filter that selects it, so that repeating a filter cannot
    // inflate the response.
    let mut deleted: Result<BTreeSet<Acl>, Failure> =
        deleted.await.map(|acls| acls.into_iter().flat_map(Acl::try_from).collect_tree());
    let result = |parsed: Result<Option<AclFilter>, Failure>| {
        let mut matching_acls = Vec::new();
        if let (Ok(deleted), Ok(Some(filter))) = (&mut deleted, &parsed) {
            deleted.retain(|acl| {
                let is_selected = filter.selects(acl);
                matching_acls.extend(is_selected.then(|| matching_acl(acl.clone())));
                !is_selected
            });
        }
        let (error_code, error_message) =
            fields(&deleted.as_ref().map_err(Clone::clone).and(parsed));
        DeleteAclsFilterResult { error_code, error_message, matching_acls }
    };
    DeleteAclsResponse {
        filter_results: parsed.into_iter().map(result).collect(),
        ..Default::default()
    }
}

pub(crate) async fn describe_acls(
    cx: &Context,
    request: DescribeAclsRequest,
) -> DescribeAclsResponse {
    let listed = list(cx, request).await;
    let (error_code, error_message) = fields(&listed);
    let mut by_resource: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for acl in listed.unwrap_or_default() {
        let (operation, permission_type) = (acl.operation as i8, acl.permission as i8);
        let description =
            AclDescription { principal: acl.principal, host: acl.host, operation, permission_type };
        by_resource
            .entry((acl.resource_type as i8, acl.name, acl.pattern_type as i8))
            .or_default()
            .push(description);
    }
    let resource = |((resource_type, resource_name, pattern_type), acls)| DescribeAclsResource {
        resource_type,
        resource_name,
        pattern_type,
        acls,
    };
    let resources = by_resource.into_iter().map(resource).collect();
    DescribeAclsResponse { error_code, error_message, resources, ..Default::default() }
}

async fn list(cx: &Context, request: DescribeAclsRequest) -> Result<Vec<v1::Acl>, Failure> {
    let filter = parse_filter(DeleteAclsFilter {
        resource_type_filter: request.resource_type_filter,
        resource_name_filter: request.resource_name_filter,
        pattern_type_filter: request.pattern_type_filter,
        principal_filter: request.principal_filter,
        host_filter: request.host_filter,
        operation: request.operation,
        permission_type: request.permission_type,
    });
    let session = &enabled(cx)?.session;
    let Some(filter) = filter? else { return Ok(Vec::new()) };
    Ok(session.list_acls(v1::ListAclsRequest { filter: Some(filter.into()) }).await?.acls)
}

/// Fails like a Kafka broker without an authorizer. Tools rely on this code to skip ACLs.
fn enabled(cx: &Context) -> Result<&Context, Failure> {
    if cx.core.authorization() == AuthorizationMode::Off {
        return Err(Failure::new(
            code::SECURITY_DISABLED,
            "the broker's security.authorization is off",
        ));
    }
    Ok(cx)
}

fn parse_acl(creation: AclCreation) -> Result<Acl, Failure> {
    if creation.host.is_empty() || creation.resource_pattern_type == 0 {
        return Err(Failure::invalid_request("an ACL needs a host and a pattern type"));
    }
    let acl = Acl::try_from(v1::Acl {
        principal: creation.principal,
        resource_type: creation.resource_type.into(),
        name: creation.resource_name,
        pattern_type: creation.resource_pattern_type.into(),
        host: creation.host,
        operation: creation.operation.into(),
        permission: creation.permission_type.into(),
    })?;
    // The core would reject the whole request, but Kafka's clients expect a result for each ACL.
    acl.validate_new().map_err(|err| Failure::invalid_request(err.to_string()))?;
    Ok(acl)
}

/// Converts a filter. Returns `None` if no ACL can match it.
fn parse_filter(filter: DeleteAclsFilter) -> Result<Option<AclFilter>, Failure> {
    let term = |code: i8| match code {
        0 => Err(Failure::invalid_request("the filter has an unknown value")),
        ANY => Ok(0),
        code => Ok(i32::from(code)),
    };
    // In gRPC, an empty text matches everything. In Kafka, only null does.
    let texts = [&filter.principal_filter, &filter.resource_name_filter, &filter.host_filter];
    if texts.iter().any(|text| text.as_deref() == Some(""))
        || UNUSED_RESOURCE_TYPES.contains(&filter.resource_type_filter)
    {
        return Ok(None);
    }
    Ok(Some(AclFilter::try_from(v1::Acl {
        principal: filter.principal_filter.unwrap_or_default(),
        resource_type: term(filter.resource_type_filter)?,
        name: filter.resource_name_filter.unwrap_or_default(),
        pattern_type: term(filter.pattern_type_filter)?,
        host: filter.host_filter.unwrap_or_default(),
        operation: term(filter.operation)?,
        permission: term(filter.permission_type)?,
    })?))
}

fn matching_acl(acl: Acl) -> DeleteAclsMatchingAcl {
    DeleteAclsMatchingAcl {
        resource_type: acl.resource_type.code() as i8,
        resource_name: acl.name,
        pattern_type: acl.pattern_type.code() as i8,
        principal: acl.principal,
        host: acl.host,
        operation: acl.operation.code() as i8,
        permission_type: acl.permission.code() as i8,
        ..Default::default()
    }
}
