//! Tests the failures that real brokers cannot produce on demand. The tests of `tidelog-testing`
//! cover authentication and ACLs with real brokers.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use tidelog_client::acl::AclFilter;
use tidelog_client::{
    Client, ConnectFailure, Connector, Credentials, Dial, Environment, Error, ErrorCode, Record,
    TcpConnector,
};
use tidelog_proto::v1;

use crate::fake::{Cluster, Fault};

const THROTTLE: Duration = Duration::from_millis(300);
const REMOTE: &str = "broker.invalid:7071";

fn error(code: ErrorCode) -> v1::Error {
    v1::Error::new(code, "scripted")
}

fn throttled() -> v1::Error {
    error(ErrorCode::QuotaExceeded).with_retry_after(THROTTLE)
}

fn script(cluster: &Cluster, errors: impl IntoIterator<Item = v1::Error>) {
    cluster.world.state().security_errors = errors.into_iter().collect();
}

/// Records every attempt to connect to a remote address, and fails it without using the network.
#[derive(Debug, Default)]
struct LoopbackOnly(Mutex<Vec<String>>);

impl Connector for LoopbackOnly {
    fn connect(&self, address: String) -> Dial {
        if address.starts_with("127.0.0.1:") {
            return TcpConnector.connect(address);
        }
        self.0.lock().unwrap().push(address);
        Box::pin(async { Err(std::io::ErrorKind::ConnectionRefused.into()) })
    }
}

#[tokio::test]
async fn no_secret_is_sent_in_plaintext_beyond_loopback() {
    let cluster = Cluster::start(1);
    cluster.world.create("orders", 1);
    let (local, connector) = (cluster.address(1), Arc::new(LoopbackOnly::default()));
    let builder = |address: &str| {
        let connector = Arc::clone(&connector);
        Client::builder([address]).environment(Environment { connector, ..Default::default() })
    };
    let is_refused = |it: Error| it.connect_failure() == Some(ConnectFailure::CredentialsNeedTls);
    let with_token = |address| builder(address).credentials(Credentials::token("s3cret"));
    assert!(!format!("{:?}", with_token(REMOTE)).contains("s3cret"));
    assert!(is_refused(with_token(REMOTE).connect().await.unwrap_err()));

    // The broker is reached on loopback, but advertises another address.
    cluster.world.register(1, REMOTE.to_owned());
    let client = with_token(&local).connect().await.unwrap();
    assert!(!format!("{client:?}").contains("s3cret"));
    assert!(is_refused(client.producer().build().await.unwrap_err()));

    let security = builder(&local).connect().await.unwrap().security();
    assert!(is_refused(security.create_user("alice", Some("password")).await.unwrap_err()));
    assert_eq!(*connector.0.lock().unwrap(), [""; 0]);
}

#[tokio::test]
async fn a_provider_that_returns_no_token_fails_the_connect() {
    let cluster = Cluster::start(1);
    let builder = cluster.client().credentials(Credentials::token_provider(String::new));
    let error = builder.connect().await.unwrap_err();
    assert_eq!(error.connect_failure(), Some(ConnectFailure::UnusableCredentials), "{error}");
}

#[tokio::test]
async fn old_brokers_are_reported_as_too_old() {
    let cluster = Cluster::start(3);
    let security = cluster.client().connect().await.unwrap().security();
    for error in [
        security.users().await.unwrap_err(),
        security.create_token("alice", None, "").await.unwrap_err(),
        security.describe_at(&cluster.address(1)).await.unwrap_err(),
    ] {
        assert!(error.to_string().contains("too old") && !error.maybe_written(), "{error}");
    }
    // A broker's own explanation, such as a low feature level, is passed on.
    script(&cluster, [error(ErrorCode::Unsupported)]);
    assert!(security.delete_user("alice").await.unwrap_err().to_string().contains("scripted"));
}

#[tokio::test]
async fn a_rejection_after_an_unknown_outcome_says_that_the_change_may_be_made() {
    let cluster = Cluster::start(1);
    let security = cluster.client().connect().await.unwrap().security();
    for (first, maybe_written) in
        [(ErrorCode::RequestTimedOut, true), (ErrorCode::NotController, false)]
    {
        script(&cluster, [error(first), error(ErrorCode::DuplicateResource)]);
        let error = security.create_user("alice", None).await.unwrap_err();
        assert_eq!(error.code(), Some(ErrorCode::DuplicateResource));
        assert_eq!(error.maybe_written(), maybe_written, "{error}");
    }
}

#[tokio::test]
async fn a_token_is_requested_again_only_if_it_was_certainly_not_created() {
    let mut cluster = Cluster::start(2);
    let environment = Environment { entropy: Arc::new(|| 0), ..Default::default() };
    let security = cluster.client().environment(environment).connect().await.unwrap().security();
    script(&cluster, [error(ErrorCode::RequestTimedOut), error(ErrorCode::ResourceNotFound)]);
    assert!(security.create_token("alice", None, "").await.unwrap_err().maybe_written());
    assert_eq!(cluster.world.state().security_errors.len(), 1);

    // The client tries broker 1 first, and its connection is refused.
    cluster.kill(1);
    while std::net::TcpStream::connect(cluster.address(1)).is_ok() {
        tokio::task::yield_now().await;
    }
    let environment = Environment { entropy: Arc::new(|| 0), ..Default::default() };
    let security = cluster.client().environment(environment).connect().await.unwrap().security();
    let error = security.create_token("alice", None, "").await.unwrap_err();
    assert_eq!((error.code(), error.maybe_written()), (Some(ErrorCode::ResourceNotFound), false));
}

#[tokio::test]
async fn requests_are_sent_again_after_throttling_and_reauthentication() {
    let cluster = Cluster::start(1);
    let security = cluster.client().connect().await.unwrap().security();
    for kind in ["read", "change", "one broker"] {
        let last = ErrorCode::ClusterAuthorizationFailed;
        script(&cluster, [throttled(), error(ErrorCode::ReauthenticationRequired), error(last)]);
        let started = Instant::now();
        let error = match kind {
            "read" => security.users().await.unwrap_err(),
            "change" => security.delete_user("alice").await.unwrap_err(),
            _ => security.describe_at(&cluster.address(1)).await.unwrap_err(),
        };
        assert_eq!(error.code(), Some(last), "{kind}");
        assert!(started.elapsed() >= THROTTLE, "{kind}");
    }
}

#[tokio::test]
async fn a_producer_waits_out_a_throttle_and_recovers_from_a_denial() {
    let cluster = Cluster::start(1);
    cluster.world.create("orders", 1);
    let producer = cluster.client().connect().await.unwrap().producer().build().await.unwrap();
    let send = |value| producer.send(Record::to("orders").value(value));
    let errors = [throttled(), error(ErrorCode::ReauthenticationRequired)];
    cluster.world.plant("orders", 0, errors.map(Fault::Reject));
    let started = Instant::now();
    send("a").await.unwrap();
    assert!(started.elapsed() >= THROTTLE);

    cluster.world.plant("orders", 0, [Fault::Reject(error(ErrorCode::TopicAuthorizationFailed))]);
    let denied = send("b").await.unwrap_err();
    assert!(denied.is_access_denied() && !denied.maybe_written(), "{denied}");
    send("c").await.unwrap();
    assert_eq!(cluster.world.values("orders", 0), ["a", "c"]);
}

#[tokio::test]
async fn an_empty_name_does_not_select_everything() {
    let cluster = Cluster::start(1);
    let security = cluster.client().connect().await.unwrap().security();
    let mut filter = AclFilter::default();
    filter.principal = Some(String::new());
    assert!(matches!(security.delete_acls([filter]).await, Err(Error::Setting { .. })));
    assert!(matches!(security.tokens(Some("")).await, Err(Error::Setting { .. })));
}
