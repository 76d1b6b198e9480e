//! The modes on the way from an open cluster to an enforced one.

use tidelog_broker::config::AuthorizationMode;
use tidelog_proto::v1::{CreateUserRequest, DescribeSecurityRequest, WhoAmIRequest};
use tidelog_types::ErrorCode;
use tidelog_types::acl::AclOperation::Write;

use super::guarded::{ADMIN, Guarded, WRONG, code_of, on_topic};
use crate::with;

#[tokio::test(flavor = "multi_thread")]
async fn off_ignores_credentials_and_refuses_changes() {
    let cluster = Guarded::start(1, AuthorizationMode::Off).await;
    cluster.produce(1, WRONG).await.unwrap();
    let mut security = cluster.security(1, ADMIN).await;
    assert_eq!(
        security.who_am_i(WhoAmIRequest {}).await.unwrap().get_ref().principal,
        "User:ANONYMOUS"
    );
    let created = security.create_user(with!(CreateUserRequest { name: "a" })).await;
    assert_eq!(code_of(created), ErrorCode::SecurityDisabled);
}

#[tokio::test(flavor = "multi_thread")]
async fn warn_lists_what_enforce_would_deny_and_protects_the_tables() {
    let cluster = Guarded::start(1, AuthorizationMode::Warn).await;
    let token = cluster.user("alice", &[]).await;
    for token in ["", &token, &token] {
        cluster.produce(1, token).await.unwrap();
    }
    assert_eq!(code_of(cluster.produce(1, WRONG).await), ErrorCode::Unauthenticated);
    let created =
        cluster.security(1, "").await.create_user(with!(CreateUserRequest { name: "a" })).await;
    assert_eq!(code_of(created), ErrorCode::ClusterAuthorizationFailed);

    let denials = async || {
        let status =
            cluster.security(1, ADMIN).await.describe_security(DescribeSecurityRequest {}).await;
        let denials = status.unwrap().into_inner().denials.into_iter();
        denials
            .map(|it| format!("{} {} {}", it.principal, it.missing, it.count))
            .collect::<Vec<_>>()
    };
    let anonymous = "User:ANONYMOUS credentials 1";
    assert_eq!(denials().await, [r#"User:alice Write on Topic "orders" 2"#, anonymous]);
    cluster.grant("alice", &[on_topic(Write)]).await;
    assert_eq!(denials().await, [anonymous]);
}
