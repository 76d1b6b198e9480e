//! A test cluster that checks credentials and ACLs. It uses plaintext, which loopback allows.

use std::ops::{Deref, DerefMut};

use tidelog_broker::config::{AuthorizationMode, HostPort, TokenHash};
use tidelog_broker::{Broker, Environment};
use tidelog_kafka_wire::messages::{
    SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest,
};
use tidelog_proto::v1::admin_service_client::AdminServiceClient;
use tidelog_proto::v1::log_service_client::LogServiceClient;
use tidelog_proto::v1::security_service_client::SecurityServiceClient;
use tidelog_proto::v1::{self, Error};
use tidelog_types::ErrorCode;
use tidelog_types::acl::{Acl, AclOperation, CLUSTER_NAME, PatternType, ResourceType};
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Channel;
use tonic::{Request, Status};

use crate::cluster::Cluster;
use crate::kafka::client::{Client, TOPIC};

pub(super) const ADMIN: &str =
    "tl_00000000000000ad_0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef";
pub(super) const WRONG: &str =
    "tl_00000000000000ad_ffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffff";
pub(super) const PASSWORD: &str = "correct horse";

/// A permission: an operation, a resource type, and a name or a prefix that ends with `*`.
pub(super) type Right = (AclOperation, ResourceType, &'static str);

pub(super) const fn on_topic(operation: AclOperation) -> Right {
    (operation, ResourceType::Topic, TOPIC)
}

pub(super) const fn on_cluster(operation: AclOperation) -> Right {
    (operation, ResourceType::Cluster, CLUSTER_NAME)
}

/// Adds an `authorization` header to every call, unless it is empty.
#[derive(Clone)]
pub(super) struct Header(pub(super) String);

impl Interceptor for Header {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        if !self.0.is_empty() {
            request.metadata_mut().insert("authorization", self.0.parse().unwrap());
        }
        Ok(request)
    }
}

pub(super) type Signed = InterceptedService<Channel, Header>;

/// A channel whose calls carry `token`, unless it is empty.
pub(super) fn signed(channel: Channel, token: &str) -> Signed {
    let header = if token.is_empty() { String::new() } else { format!("Bearer {token}") };
    InterceptedService::new(channel, Header(header))
}

pub(super) struct Guarded {
    cluster: Cluster,
    pub(super) mode: AuthorizationMode,
}

impl Guarded {
    /// Starts the brokers, and creates `TOPIC` with one record.
    pub(super) async fn start(brokers: u32, mode: AuthorizationMode) -> Self {
        let mut guarded = Self { cluster: Cluster::prepare(brokers).await, mode };
        for id in 1..=brokers {
            guarded.run(id).await;
        }
        guarded.ready().await;
        let topics = vec![v1::NewTopic { name: TOPIC.into(), partitions: 1, ..Default::default() }];
        let request = v1::CreateTopicsRequest { topics, ..Default::default() };
        AdminServiceClient::new(guarded.connect(1, ADMIN).await)
            .create_topics(request)
            .await
            .unwrap();
        guarded.produce(1, ADMIN).await.unwrap();
        guarded
    }

    pub(super) async fn run(&mut self, id: u32) {
        let mut settings = self.cluster.seat(id).config.clone();
        settings.groups.coordinators = 1;
        for bind in [
            &mut settings.kafka.bind,
            &mut settings.amqp.bind,
            &mut settings.sqs.bind,
            &mut settings.console.bind,
            &mut settings.registry.bind,
        ] {
            *bind = Some(HostPort { host: "127.0.0.1".to_owned(), port: 0 });
        }
        settings.kafka.group_initial_rebalance_delay.0 = Default::default();
        settings.security.authorization = self.mode;
        settings.security.admin_token_sha256 = vec![TokenHash::of(ADMIN)];
        let env = Environment::system(&settings).unwrap();
        self.cluster.seat(id).broker = Some(Broker::builder(settings, env).start().await.unwrap());
    }

    pub(super) async fn connect(&self, id: u32, token: &str) -> Signed {
        signed(self.channel(id).await, token)
    }

    pub(super) async fn security(&self, id: u32, token: &str) -> SecurityServiceClient<Signed> {
        SecurityServiceClient::new(self.connect(id, token).await)
    }

    /// Creates a user with `PASSWORD` and these rights, and returns a token for it.
    pub(super) async fn user(&self, name: &str, rights: &[Right]) -> String {
        let request = v1::CreateUserRequest { name: name.into(), password: Some(PASSWORD.into()) };
        self.security(1, ADMIN).await.create_user(request).await.unwrap();
        self.grant(name, rights).await;
        self.token(name, 0).await
    }

    pub(super) async fn token(&self, user: &str, lifetime_ms: u64) -> String {
        let request =
            v1::CreateTokenRequest { user: user.into(), lifetime_ms, ..Default::default() };
        self.security(1, ADMIN).await.create_token(request).await.unwrap().into_inner().secret
    }

    pub(super) async fn grant(&self, user: &str, rights: &[Right]) {
        let acl = |&(operation, kind, name): &Right| {
            let acl = |name| Acl::allow(format!("User:{user}"), operation, kind, name);
            name.strip_suffix('*')
                .filter(|it| !it.is_empty())
                .map_or(acl(name), |prefix| acl(prefix).with_pattern_type(PatternType::Prefixed))
                .into()
        };
        let request = v1::CreateAclsRequest { acls: rights.iter().map(acl).collect() };
        self.security(1, ADMIN).await.create_acls(request).await.unwrap();
    }

    pub(super) async fn produce(&self, id: u32, token: &str) -> Result<(), Status> {
        let produced = LogServiceClient::new(self.connect(id, token).await)
            .produce_records(one_record(TOPIC))
            .await?;
        match produced.into_inner().results.remove(0).result.unwrap() {
            v1::produce_records_result::Result::Offset(_) => Ok(()),
            v1::produce_records_result::Result::Error(error) => Err(error.into()),
        }
    }
}

impl Deref for Guarded {
    type Target = Cluster;

    fn deref(&self) -> &Cluster {
        &self.cluster
    }
}

impl DerefMut for Guarded {
    fn deref_mut(&mut self) -> &mut Cluster {
        &mut self.cluster
    }
}

pub(super) fn one_record(topic: &str) -> v1::ProduceRecordsRequest {
    v1::ProduceRecordsRequest {
        topic: topic.into(),
        records: vec![Default::default()],
        ..Default::default()
    }
}

/// Logs in with SASL PLAIN.
pub(super) async fn plain(
    client: &mut Client,
    user: &str,
    secret: &str,
) -> SaslAuthenticateResponse {
    client.call(1, &SaslHandshakeRequest { mechanism: "PLAIN".into() }).await;
    client
        .call(2, &SaslAuthenticateRequest { auth_bytes: format!("\0{user}\0{secret}").into() })
        .await
}

#[track_caller]
pub(super) fn code_of<T>(result: Result<T, Status>) -> ErrorCode {
    let status = result.err().expect("the call succeeded");
    Error::from_status(&status).unwrap_or_else(|| panic!("{status}")).error_code().unwrap()
}
