//! SASL and ACL requests. They get the responses of a Kafka broker with neither SASL nor an
//! authorizer.

use tidelog_core::Session;
use tidelog_core::auth::{Operation, Resource};
use tidelog_kafka::code;
use tidelog_kafka::messages::create_acls::AclCreationResult;
use tidelog_kafka::messages::delete_acls::DeleteAclsFilterResult;
use tidelog_kafka::messages::{
    CreateAclsRequest, CreateAclsResponse, DeleteAclsRequest, DeleteAclsResponse,
    DescribeAclsRequest, DescribeAclsResponse, SaslAuthenticateRequest, SaslAuthenticateResponse,
    SaslHandshakeRequest, SaslHandshakeResponse,
};

use super::Context;

const NO_ACLS: &str = "Tidelog does not store ACLs";

pub(super) async fn sasl_handshake(_: &Context, _: SaslHandshakeRequest) -> SaslHandshakeResponse {
    SaslHandshakeResponse { error_code: code::ILLEGAL_SASL_STATE, mechanisms: Vec::new() }
}

pub(super) async fn sasl_authenticate(
    _: &Context,
    _: SaslAuthenticateRequest,
) -> SaslAuthenticateResponse {
    SaslAuthenticateResponse {
        error_code: code::ILLEGAL_SASL_STATE,
        error_message: Some(
            "this listener does not use SASL: set security.protocol=PLAINTEXT or SSL".to_owned(),
        ),
        ..Default::default()
    }
}

pub(super) async fn describe_acls(_: &Context, _: DescribeAclsRequest) -> DescribeAclsResponse {
    DescribeAclsResponse {
        error_code: code::SECURITY_DISABLED,
        error_message: Some(NO_ACLS.to_owned()),
        ..Default::default()
    }
}

pub(super) async fn create_acls(_: &Context, request: CreateAclsRequest) -> CreateAclsResponse {
    let result = AclCreationResult {
        error_code: code::SECURITY_DISABLED,
        error_message: Some(NO_ACLS.to_owned()),
    };
    CreateAclsResponse { results: vec![result; request.creations.len()], ..Default::default() }
}

pub(super) async fn delete_acls(_: &Context, request: DeleteAclsRequest) -> DeleteAclsResponse {
    let result = DeleteAclsFilterResult {
        error_code: code::SECURITY_DISABLED,
        error_message: Some(NO_ACLS.to_owned()),
        matching_acls: Vec::new(),
    };
    DeleteAclsResponse { filter_results: vec![result; request.filters.len()], ..Default::default() }
}

/// The caller's permissions on `resource`, as a bit field of Kafka's operation codes (KIP-430).
pub(super) fn authorized_operations(session: &Session, resource: Resource<'_>) -> i32 {
    use Operation::{Alter, Create, Delete, Describe, Read, Write};
    // Tidelog has no separate permissions for configs. Describe also grants Kafka's DescribeConfigs
    // (10), and Alter also grants AlterConfigs (11).
    let codes: &[(Operation, u8)] = match resource {
        Resource::Cluster => {
            &[(Create, 5), (Alter, 7), (Describe, 8), (Describe, 10), (Alter, 11), (Write, 12)]
        }
        Resource::Topic(_) => &[
            (Read, 3),
            (Write, 4),
            (Create, 5),
            (Delete, 6),
            (Alter, 7),
            (Describe, 8),
            (Describe, 10),
            (Alter, 11),
        ],
        _ => &[(Read, 3), (Delete, 6), (Describe, 8)],
    };
    let allowed = codes.iter().filter(|(operation, _)| session.is_allowed(*operation, resource));
    allowed.fold(0, |bits, (_, code)| bits | 1 << code)
}
