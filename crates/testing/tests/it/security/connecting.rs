//! Each kind of credential logs in, and each failure has its cause.

use tidelog_broker::config::ClientAuth;
use tidelog_client::{Client, ClientBuilder, ConnectFailure, Credentials, ErrorCode, Tls};
use tidelog_testing::{CertificateFiles, Cluster};

use super::{Secure, USER, over_tls};

async fn failure(builder: ClientBuilder) -> ConnectFailure {
    let error = builder.connect().await.unwrap_err();
    error.connect_failure().unwrap_or_else(|| panic!("no cause: {error}"))
}

fn with_certificate(cluster: &Cluster, files: CertificateFiles) -> ClientBuilder {
    over_tls(cluster).tls(Tls::new().ca(cluster.ca_file()).certificate(files.cert, files.key))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tokens_passwords_and_certificates_log_in() {
    let Secure { cluster, security, .. } = &Secure::start(1).await;
    let password = " pass:wörd ";
    security.create_user(USER, Some(password)).await.unwrap();
    let token = security.create_token(USER, None, "").await.unwrap().secret().to_owned();
    let with = |credentials| over_tls(cluster).credentials(credentials);
    let certificate = cluster.issue_certificate("till").unwrap();
    for (builder, principal, method) in [
        (with(Credentials::token(cluster.admin_token())), "User:admin", "token"),
        (with(Credentials::token_provider(move || token.clone())), "User:shop", "token"),
        (with(Credentials::password(USER, password)), "User:shop", "password"),
        (with_certificate(cluster, certificate), "User:CN=till", "certificate"),
    ] {
        let identity = builder.connect().await.unwrap().security().who_am_i().await.unwrap();
        assert_eq!((&*identity.principal, &*identity.method), (principal, method));
        assert_eq!(identity.is_admin, principal == "User:admin");
    }
    for builder in [
        over_tls(cluster),
        with(Credentials::token("wrong")),
        with(Credentials::password(USER, password.trim())),
    ] {
        assert_eq!(failure(builder).await, ConnectFailure::Unauthenticated);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_tls_failure_has_its_cause() {
    let secure = || Cluster::builder().brokers(1).secure();
    let strict = secure().configure_settings(|it| it.tls.client.client_auth = ClientAuth::Required);
    let (cluster, other) = (strict.start().await.unwrap(), secure().start().await.unwrap());
    let by_name = Client::builder([other.bootstrap()[0].replace("127.0.0.1", "localhost")]);
    let foreign = other.issue_certificate("till").unwrap();
    let other_ca = Tls::new().ca(other.ca_file());
    for (builder, expected) in [
        (Client::builder(cluster.bootstrap()), ConnectFailure::TlsRequired),
        (over_tls(&cluster), ConnectFailure::ClientCertificateRequired),
        (with_certificate(&cluster, foreign), ConnectFailure::ClientCertificateRejected),
        (over_tls(&cluster).tls(other_ca.clone()), ConnectFailure::UntrustedCa),
        (by_name.tls(other_ca), ConnectFailure::WrongHost),
    ] {
        assert_eq!(failure(builder).await, expected);
    }
    let plain = Cluster::start(1).await.unwrap();
    let found =
        failure(Client::builder(plain.bootstrap()).tls(Tls::new().ca(other.ca_file()))).await;
    assert!(
        matches!(found, ConnectFailure::TlsNotOffered | ConnectFailure::Handshake),
        "{found:?}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_without_security_takes_any_token_on_loopback() {
    let cluster = Cluster::start(1).await.unwrap();
    let builder = Client::builder(cluster.bootstrap()).credentials(Credentials::token("any"));
    let security = builder.connect().await.unwrap().security();
    assert_eq!(security.who_am_i().await.unwrap().principal, "User:ANONYMOUS");
    let error = security.create_user(USER, None).await.unwrap_err();
    assert_eq!(error.code(), Some(ErrorCode::SecurityDisabled));
}
