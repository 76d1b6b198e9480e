//! Tests the Rust client against secure clusters. This module has the shared helpers.

mod connecting;
mod managing;
mod permissions;
mod quotas;
mod revocation;

use std::time::Duration;

use tidelog_client::acl::{Acl, AclOperation, ResourceType};
use tidelog_client::security::CreatedToken;
use tidelog_client::{
    Client, ClientBuilder, Consumer, Credentials, PartitionId, Position, ProduceError, Producer,
    Reader, Record, Security, StartPolicy, Tls,
};
use tidelog_testing::Cluster;
use tokio::time::{sleep, timeout};

const TOPIC: &str = "orders";
const GROUP: &str = "billing";
const USER: &str = "shop";

/// Ends a test that hangs. It is below the timeouts for delivery and for unavailable partitions, so
/// an error that the client wrongly retries fails the test.
const TIMEOUT: Duration = Duration::from_secs(25);

/// A secure cluster with `TOPIC`, and its administrator.
struct Secure {
    cluster: Cluster,
    admin: Client,
    security: Security,
}

impl Secure {
    async fn start(brokers: u32) -> Self {
        let cluster = Cluster::builder().brokers(brokers).secure().start().await.unwrap();
        let admin = over_tls(&cluster).credentials(Credentials::token(cluster.admin_token()));
        let admin = admin.connect().await.unwrap();
        crate::create(&admin, TOPIC).await;
        Self { security: admin.security(), cluster, admin }
    }

    /// Creates `USER` with `acls`, and returns a token for it.
    async fn create_user(&self, acls: impl IntoIterator<Item = Acl>) -> CreatedToken {
        self.security.create_user(USER, None).await.unwrap();
        self.security.create_acls(acls).await.unwrap();
        self.security.create_token(USER, None, "").await.unwrap()
    }

    async fn connect(&self, credentials: Credentials) -> Client {
        over_tls(&self.cluster).credentials(credentials).connect().await.unwrap()
    }

    /// Creates `USER` with `acls`, and connects as that user.
    async fn user(&self, acls: impl IntoIterator<Item = Acl>) -> Client {
        self.connect(Credentials::token(self.create_user(acls).await.secret())).await
    }
}

fn over_tls(cluster: &Cluster) -> ClientBuilder {
    Client::builder(cluster.bootstrap()).tls(Tls::new().ca(cluster.ca_file()))
}

fn allow(operation: AclOperation, resource_type: ResourceType, name: &str) -> Acl {
    Acl::allow(format!("User:{USER}"), operation, resource_type, name)
}

fn write(topic: &str) -> Acl {
    allow(AclOperation::Write, ResourceType::Topic, topic)
}

fn read(topic: &str) -> Acl {
    allow(AclOperation::Read, ResourceType::Topic, topic)
}

fn join() -> Acl {
    allow(AclOperation::Read, ResourceType::Group, GROUP)
}

/// Writes a record to partition 0.
async fn send(producer: &Producer, value: impl ToString) -> Result<(), ProduceError> {
    soon(producer.send(record(value))).await.map(drop)
}

fn record(value: impl ToString) -> Record {
    Record::to(TOPIC).partition(PartitionId(0)).value(value.to_string())
}

async fn consumer(client: &Client) -> Consumer {
    client.consumer(GROUP).topics([TOPIC]).start(StartPolicy::Earliest).build().await.unwrap()
}

async fn reader(client: &Client) -> Reader {
    client.reader().topic(TOPIC, Position::Earliest).build().await.unwrap()
}

async fn soon<T>(future: impl Future<Output = T>) -> T {
    timeout(TIMEOUT, future).await.unwrap()
}

async fn until(condition: impl Fn() -> bool) {
    soon(async {
        while !condition() {
            sleep(Duration::from_millis(10)).await;
        }
    })
    .await;
}
