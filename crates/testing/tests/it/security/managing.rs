//! Every call of the security service.

use std::time::Duration;

use tidelog_client::acl::{AclFilter, AclOperation, ResourceType};
use tidelog_client::security::{AclCheck, QuotaChange};
use tidelog_client::user::QuotaKey;
use tidelog_client::{ErrorCode, Security};

use super::{Secure, TOPIC, USER, read, write};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_administrator_manages_users_tokens_acls_and_quotas() {
    let secure = Secure::start(3).await;
    let security = &secure.security;
    users(security).await;
    tokens(security).await;
    acls(security).await;
    quotas(security).await;

    let described = security.describe().await.unwrap();
    assert_eq!(described.len(), 3);
    for (broker, description) in described {
        let description = description.unwrap();
        assert_eq!((description.broker, &*description.authorization), (broker, "enforce"));
    }

    security.delete_user(USER).await.unwrap();
    let error = security.delete_user(USER).await.unwrap_err();
    assert_eq!((error.code(), error.maybe_written()), (Some(ErrorCode::ResourceNotFound), false));
}

async fn users(security: &Security) {
    security.create_user(USER, None).await.unwrap();
    let error = security.create_user(USER, None).await.unwrap_err();
    assert_eq!((error.code(), error.maybe_written()), (Some(ErrorCode::DuplicateResource), false));
    security.set_password(USER, Some("correct horse")).await.unwrap();
    let users = security.users().await.unwrap();
    assert_eq!((users.len(), &*users[0].name, users[0].passwords.len()), (1, USER, 2));
}

async fn tokens(security: &Security) {
    let lifetime = Some(Duration::from_secs(3_600));
    let created = security.create_token(USER, lifetime, "till").await.unwrap();
    assert!(!format!("{created:?}").contains(created.secret()));
    let token = created.token;
    assert_eq!(token.expires.unwrap().0 - token.created.0, 3_600_000);
    assert_eq!(security.tokens(Some(USER)).await.unwrap(), std::slice::from_ref(&token));
    security.delete_token(&token.id).await.unwrap();
    assert_eq!(security.tokens(None).await.unwrap(), []);
}

async fn acls(security: &Security) {
    let local = write(TOPIC).with_host("10.0.0.1");
    security.create_acls([read(TOPIC), local.clone()]).await.unwrap();
    let check = AclCheck::new("User:shop", AclOperation::Write, ResourceType::Topic, TOPIC);
    assert!(!security.check_acl(check.clone()).await.unwrap().allowed);
    let decision = security.check_acl(check.host("10.0.0.1")).await.unwrap();
    assert_eq!((decision.allowed, decision.acl.as_ref()), (true, Some(&local)));

    assert_eq!(security.plan_delete_acls([AclFilter::default()]).await.unwrap().len(), 2);
    assert_eq!(security.delete_acls([local.clone()]).await.unwrap().acls, [local]);
    assert_eq!(security.acls(AclFilter::default()).await.unwrap(), [read(TOPIC)]);
}

async fn quotas(security: &Security) {
    let key = QuotaKey::FetchRate;
    let changes = [QuotaChange::set(None, key, 1 << 30), QuotaChange::set(Some(USER), key, 9)];
    security.set_quotas(changes).await.unwrap();
    security.check_quotas([QuotaChange::unset(Some(USER), key)]).await.unwrap();
    security.set_quotas([QuotaChange::unset(None, key)]).await.unwrap();
    let quotas = security.quotas().await.unwrap();
    let quotas = Vec::from_iter(quotas.iter().map(|it| (it.user.as_deref(), it.key, it.value)));
    assert_eq!(quotas, [(Some(USER), key, 9)]);
}
