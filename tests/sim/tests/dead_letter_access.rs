//! The broker writes a dead letter with the permissions of the user who chose its queue. This test also
//! catches the injected bug `DestinationNotAuthorized`.

use std::time::{Duration, Instant};

use tempfile::TempDir;
use tidelog_broker::config::{AuthorizationMode, Config, HostPort, InitialBroker, TokenHash};
use tidelog_broker::{Broker, Environment};
use tidelog_client::queue::{Binding, Destination, ExchangeSettings, Message, QueueChange};
use tidelog_client::{BrokerId, Client, Credentials};
use tidelog_types::acl::{Acl, AclOperation, Permission, ResourceType};
use tokio::time::sleep;

const ADMIN: &str =
    "tl_00000000000000ad_0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef";

const WAIT_MAX: Duration = Duration::from_secs(60);

async fn start(data: &TempDir) -> (Broker, String) {
    let held = [(); 3].map(|()| std::net::TcpListener::bind("127.0.0.1:0").unwrap());
    let [client, internal, http] = held.map(|listener| HostPort {
        host: "127.0.0.1".to_owned(),
        port: listener.local_addr().unwrap().port(),
    });
    let mut config = Config {
        broker_id: Some(1),
        data_dir: data.path().to_owned(),
        initial_brokers: vec![InitialBroker { id: BrokerId(1), address: internal.clone() }],
        ..Config::default()
    };
    config.listener.client.bind = client.clone();
    config.listener.internal.bind = internal;
    config.listener.http.bind = http;
    let mut settings = config;
    settings.security.authorization = AuthorizationMode::Enforce;
    settings.security.admin_token_sha256 = vec![TokenHash::of(ADMIN)];
    let env = Environment::system(&settings).unwrap();
    (Broker::builder(settings, env).start().await.unwrap(), client.to_string())
}

async fn connect(address: &str, token: &str) -> Client {
    let deadline = Instant::now() + WAIT_MAX;
    loop {
        match Client::builder([address]).credentials(Credentials::token(token)).connect().await {
            Ok(client) => return client,
            Err(err) => assert!(Instant::now() < deadline, "no cluster: {err}"),
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_denial_stops_the_dead_letters_of_the_user_who_chose_their_queue() {
    // The denial suspends a route that names the queue. Through the administrator's binding, the
    // routes stay valid, and only the check at the destination stops the record.
    for target in [("dead_letter_queue", "failed"), ("dead_letter_exchange", "failures")] {
        expire_a_record_despite_a_denial(target).await;
    }
}

async fn expire_a_record_despite_a_denial(target: (&str, &str)) {
    let data = TempDir::new().unwrap();
    let (_broker, address) = start(&data).await;
    let admin = connect(&address, ADMIN).await;
    let failed = admin.queue("failed");
    failed.configure(QueueChange::default().or_create(1)).await.unwrap();
    let failures = admin.exchange("failures");
    failures.create(ExchangeSettings::new("fanout")).await.unwrap();
    failures.bind(Binding::new(Destination::Queue("failed".to_owned()), "")).await.unwrap();

    let security = admin.security();
    security.create_user("app", None).await.unwrap();
    let all = Acl::allow("User:app", AclOperation::All, ResourceType::Topic, "*");
    security.create_acls([all]).await.unwrap();
    let token = security.create_token("app", None, "").await.unwrap();
    let jobs = connect(&address, token.secret()).await.queue("jobs");
    jobs.configure(QueueChange::new([("ttl", "1ms"), target]).or_create(1)).await.unwrap();
    let write = Acl::allow("User:app", AclOperation::Write, ResourceType::Topic, "failed");
    security.create_acls([write.with_permission(Permission::Deny)]).await.unwrap();

    jobs.send(Message::new("expires")).await.unwrap();

    let deadline = Instant::now() + WAIT_MAX;
    while jobs.describe().await.unwrap().partitions[0].set_aside_count == 0 {
        assert_eq!(failed.describe().await.unwrap().unfinished(), 0, "{target:?}");
        assert!(Instant::now() < deadline, "the record was not set aside: {target:?}");
        sleep(Duration::from_millis(20)).await;
    }
}
