//! Calls every gRPC method, Kafka API, AMQP method, SQS action, registry route and console route on
//! every broker, with each kind of caller. The same rows generate `docs/permissions.md`; `UPDATE=1` rewrites it.

mod amqp;
mod console;
mod grpc;
mod http;
mod kafka;
mod page;
mod registry;
mod routes;
mod sqs;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU32, Ordering};

use futures_util::future::{LocalBoxFuture, join_all};
use futures_util::stream::{self, StreamExt};
use prost::Message;
use prost_types::FileDescriptorSet;
use tidelog_broker::config::AuthorizationMode;
use tidelog_kafka_wire::ApiKey;
use tidelog_proto::v1::group_service_client::GroupServiceClient;
use tidelog_proto::v1::queue_service_client::QueueServiceClient;
use tidelog_proto::v1::topology_service_client::TopologyServiceClient;
use tidelog_proto::v1::transaction_service_client::TransactionServiceClient;
use tidelog_proto::v1::{CreateUserRequest, ListGroupsRequest};
use tidelog_types::acl::{AclOperation, ResourceType};

use self::http::http;
use super::guarded::{ADMIN, Guarded, Right, WRONG};
use crate::cluster::eventually;

const GROUP: &str = "billing";

const QUEUE: &str = "jobs";

const fn on_queue(operation: AclOperation) -> Right {
    (operation, ResourceType::Topic, QUEUE)
}

const WORKER: [Right; 2] =
    [on_queue(AclOperation::Read), (AclOperation::Read, ResourceType::Group, "queue.jobs")];

/// A name that no call has used.
fn new_name() -> String {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    format!("new-{}", NEXT.fetch_add(1, Ordering::Relaxed))
}

/// A topic or group that doesn't exist, for the calls that would otherwise change the cluster.
const ABSENT: &str = "absent";

const fn on_group(operation: AclOperation) -> Right {
    (operation, ResourceType::Group, GROUP)
}

const TRANSACTIONAL_ID: &str = "teller";

const fn on_transactional_id(operation: AclOperation) -> Right {
    (operation, ResourceType::TransactionalId, TRANSACTIONAL_ID)
}

/// Makes a call on a broker with a token, and returns the response as text.
type Caller = Box<dyn for<'a> Fn(&'a Guarded, u32, &'a str) -> LocalBoxFuture<'a, String>>;

struct Row {
    name: &'static str,
    rights: Vec<Right>,
    kind: Kind,
    call: Caller,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    /// The call fails without the rights.
    Guarded,
    /// Like `Guarded`. With the rights, the response on every broker contains this text, which
    /// shows that a broker that is not responsible has forwarded the call.
    Forwarded(&'static str),
    /// The response contains this name only with the rights.
    Filtered(&'static str),
    /// The call needs no credentials.
    Open,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outcome {
    Unauthenticated,
    Denied,
    Allowed,
    Failed,
}

impl Row {
    fn outcome(&self, response: &str) -> Outcome {
        let denials = [
            "_AUTHORIZATION_FAILED",
            "error_code: 29,",
            "error_code: 30,",
            "error_code: 31,",
            "error_code: 53,",
            "ChannelClose { code: 403,",
            "#AccessDenied",
        ];
        let is_denied = denials.iter().any(|denial| response.replace(" }", ",").contains(denial));
        match self.kind {
            _ if response.contains("UNAUTHENTICATED") => Outcome::Unauthenticated,
            _ if response.contains("#InvalidClientTokenId") => Outcome::Unauthenticated,
            Kind::Filtered(_) if is_denied => Outcome::Failed,
            Kind::Filtered(name) if !response.contains(name) => Outcome::Denied,
            _ if is_denied => Outcome::Denied,
            Kind::Forwarded(text) if !response.contains(text) => Outcome::Failed,
            _ => Outcome::Allowed,
        }
    }

    /// The sets of rights that are not enough: none, and all but one.
    fn insufficient(&self) -> BTreeSet<Vec<Right>> {
        let without =
            |missing: &Right| self.rights.iter().copied().filter(|it| it != missing).collect();
        self.rights.iter().flat_map(|missing| [Vec::new(), without(missing)]).collect()
    }

    /// Describes each cell that is not as expected.
    async fn check(&self, cluster: &Guarded, tokens: &BTreeMap<Vec<Right>, String>) -> Vec<String> {
        let refused =
            if self.kind == Kind::Open { Outcome::Allowed } else { Outcome::Unauthenticated };
        let mut cells = vec![
            ("no credentials".to_owned(), "", refused),
            ("exact rights".to_owned(), &*tokens[&self.rights], Outcome::Allowed),
            ("administrator".to_owned(), ADMIN, Outcome::Allowed),
            ("wrong credentials".to_owned(), WRONG, refused),
        ];
        cells.extend(
            self.insufficient()
                .iter()
                .map(|it| (format!("only {it:?}"), &*tokens[it], Outcome::Denied)),
        );
        let checks = (1..=3).flat_map(|id| cells.iter().map(move |cell| (id, cell))).map(
            async |(id, (who, token, expected))| {
                let mut response = (self.call)(cluster, id, token).await;
                // Passwords are hashed at the lowest priority, so their queue can time out on a busy machine.
                for _ in 0..10 {
                    if response.contains("too many password logins") {
                        response = (self.call)(cluster, id, token).await;
                    }
                }
                let (name, outcome) = (self.name, self.outcome(&response));
                (outcome != *expected)
                    .then(|| format!("{name} on broker {id} with {who}: {outcome:?}: {response}"))
            },
        );
        join_all(checks).await.into_iter().flatten().collect()
    }
}

#[test]
fn every_method_and_api_has_a_row() {
    let names = |rows: Vec<Row>| {
        rows.iter()
            .map(|row| row.name.split(' ').next().unwrap().to_owned())
            .collect::<BTreeSet<_>>()
    };
    let files = FileDescriptorSet::decode(tidelog_proto::FILE_DESCRIPTOR_SET).unwrap().file;
    let methods =
        files.into_iter().flat_map(|file| file.service).flat_map(|service| service.method);
    assert_eq!(names(grpc::rows()), methods.map(|method| method.name().to_owned()).collect());
    assert_eq!(names(kafka::rows()), ApiKey::ALL.iter().map(|api| api.name().to_owned()).collect());
    assert_eq!(
        Vec::from_iter(console::rows().iter().map(|row| row.name)),
        tidelog_console::console_routes()
    );
    assert_eq!(
        Vec::from_iter(registry::rows().iter().map(|row| row.name)),
        tidelog_registry_rest::registry_routes()
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_cell_is_as_documented_on_every_broker() {
    let mut cluster = Guarded::start(3, AuthorizationMode::Enforce).await;
    let mut groups = GroupServiceClient::new(cluster.connect(1, ADMIN).await);
    eventually("every coordinator has a leader", async || {
        groups.commit_offsets(grpc::commit()).await.is_ok()
            && groups.list_groups(ListGroupsRequest::default()).await.is_ok()
    })
    .await;
    let mut transactions = TransactionServiceClient::new(cluster.connect(1, ADMIN).await);
    transactions.init_transactions(grpc::init_transactions()).await.unwrap();
    let mut queues = QueueServiceClient::new(cluster.connect(1, ADMIN).await);
    queues.create_queue(grpc::create_queue(QUEUE)).await.unwrap();
    let mut listed = grpc::exchange("listed");
    listed.definition.as_mut().unwrap().alternate = Some("amq.fanout".into());
    TopologyServiceClient::new(cluster.connect(1, ADMIN).await)
        .create_exchange(listed)
        .await
        .unwrap();
    amqp::prepare(&cluster).await;
    sqs::prepare(&cluster).await;
    grpc::index_topic(&cluster).await;
    registry::prepare(&cluster).await;
    let rows =
        [grpc::rows(), kafka::rows(), amqp::rows(), sqs::rows(), registry::rows(), console::rows()];
    let rows: Vec<_> = rows.into_iter().flatten().collect();
    let sets =
        rows.iter().flat_map(|row| row.insufficient().into_iter().chain([row.rights.clone()]));
    let mut tokens = BTreeMap::new();
    for (n, rights) in sets.collect::<BTreeSet<_>>().into_iter().enumerate() {
        let name = format!("user{n}");
        let request = CreateUserRequest { name: name.clone(), password: None };
        cluster.security(1, ADMIN).await.create_user(request).await.unwrap();
        cluster.grant(&name, &rights).await;
        tokens.insert(rights, cluster.token(&name, 0).await);
    }
    let wrong = stream::iter(&rows)
        .map(|row| row.check(&cluster, &tokens))
        .buffer_unordered(3)
        .concat()
        .await;
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    cluster.stop_all().await;
}
