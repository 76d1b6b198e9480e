//! The rows for records that reach a topic indirectly. Each route is set up by a user with all rights,
//! and is then used with a denial and without one.

use futures_util::future::join_all;
use serde_json::json;
use tidelog_amqp_wire::{Method, Table, Value};
use tidelog_broker::config::AuthorizationMode;
use tidelog_proto::v1::queue_service_client::QueueServiceClient;
use tidelog_proto::v1::{
    CreateAclsRequest, CreateQueueRequest, DescribeQueueRequest, QueuePartition, QueueSettings,
    Record, RecordHeader, RedriveQueueRequest, SendRequest,
};
use tidelog_types::acl::AclOperation::{self, All, Read, Write};
use tidelog_types::acl::{Acl, Permission, ResourceType};
use tidelog_types::queue::DEAD_LETTER_QUEUE;

use super::amqp::{declare_exchange, declare_queue};
use super::grpc::queue;
use crate::cluster::eventually;
use crate::queues::amqp_client::Client;
use crate::queues::sqs_client::{self, arn};
use crate::security::guarded::{ADMIN, Guarded};
use crate::with;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Route {
    Binding,
    ExchangeBinding,
    Alternate,
    DefaultAlternate,
    Reply,
    DeadLetterExchange,
    DeadLetterQueue,
    Redrive,
    Move,
}

const REFUSED: &str = "The publish is refused, and no queue gets a copy";
const SET_ASIDE: &str = "The record is set aside in its queue until the denial is removed";
const FAILS: &str = "The call fails, and the records stay";

/// Each route with its name, the denied operation, and the result. `Write` is denied on the final
/// topic, and `Read` on the first one.
const ROWS: [(Route, &str, AclOperation, &str); 13] = [
    (Route::Binding, "A binding to a queue", Write, REFUSED),
    (Route::ExchangeBinding, "A binding to another exchange", Write, REFUSED),
    (Route::Alternate, "An alternate exchange", Write, REFUSED),
    (Route::DefaultAlternate, "The default exchange as an alternate", Write, REFUSED),
    (Route::Reply, "A reply to another connection's queue", Write, REFUSED),
    (Route::DeadLetterExchange, "A dead-letter exchange", Write, SET_ASIDE),
    (Route::DeadLetterExchange, "A dead-letter exchange", Read, SET_ASIDE),
    (Route::DeadLetterQueue, "A dead-letter queue", Write, SET_ASIDE),
    (Route::DeadLetterQueue, "A dead-letter queue", Read, SET_ASIDE),
    (Route::Redrive, "A redrive", Write, FAILS),
    (Route::Redrive, "A redrive", Read, FAILS),
    (Route::Move, "An SQS move task", Write, FAILS),
    (Route::Move, "An SQS move task", Read, FAILS),
];

pub(super) fn table() -> String {
    let line = |(_, name, operation, result): &(Route, &str, AclOperation, &str)| {
        let topic = if *operation == Write { "final" } else { "source" };
        format!("| {name} | `{operation}` on the {topic} topic | {result} |\n")
    };
    format!(
        "\n## Indirect routes\n\nA denial wins on every route. For dead letters, it is that of the user \
         who chose the queue's dead-letter target. A route also [ends with its user's rights](routes.md).\n\n| Route | Denied | Result |\n|---|---|---|\n{}",
        ROWS.iter().map(line).collect::<String>()
    )
}

/// One route, from the queue or exchange `first` to the queue `last`.
struct Trial<'a> {
    cluster: &'a Guarded,
    route: Route,
    token: String,
    first: String,
    last: String,
    channel: Client,
}

impl Trial<'_> {
    /// Returns the connection that owns the final queue, if one does.
    async fn set_up(&mut self) -> Option<Client> {
        let (first, last, second) =
            (&self.first.clone(), &self.last.clone(), &format!("{}2", self.first));
        let bind = |exchange: &str| Method::QueueBind {
            reserved: 0,
            queue: last.into(),
            exchange: exchange.into(),
            routing_key: String::new(),
            no_wait: false,
            arguments: Table::default(),
        };
        let through_second =
            [declare_queue(last, false), declare_exchange(second, false), bind(second)];
        let with_alternate = |name: &str| {
            with_argument(declare_exchange(first, false), "alternate-exchange", name.into())
        };
        let methods = match self.route {
            Route::Binding => {
                vec![declare_queue(last, false), declare_exchange(first, false), bind(first)]
            }
            Route::ExchangeBinding => {
                let link = Method::ExchangeBind {
                    reserved: 0,
                    destination: second.into(),
                    source: first.into(),
                    routing_key: String::new(),
                    no_wait: false,
                    arguments: Table::default(),
                };
                through_second.into_iter().chain([declare_exchange(first, false), link]).collect()
            }
            Route::Alternate => {
                through_second.into_iter().chain([with_alternate(second)]).collect()
            }
            Route::DefaultAlternate => vec![declare_queue(last, false), with_alternate("")],
            Route::DeadLetterExchange => {
                let declare =
                    with_argument(declare_queue(first, false), "x-message-ttl", Value::I32(1));
                let declare =
                    with_argument(declare, "x-dead-letter-exchange", second.as_str().into());
                through_second.into_iter().chain([declare]).collect()
            }
            Route::Move => vec![declare_queue(first, false), declare_queue(last, false)],
            Route::Reply => {
                let mut requester = Client::open(self.cluster, 2, ADMIN).await.unwrap();
                let mut declare = declare_queue(last, false);
                if let Method::QueueDeclare { exclusive, .. } = &mut declare {
                    *exclusive = true;
                }
                requester.call(&declare).await;
                return Some(requester);
            }
            Route::DeadLetterQueue => {
                self.create(first, last, Some(1)).await;
                Vec::new()
            }
            Route::Redrive => {
                self.create(last, first, None).await;
                Vec::new()
            }
        };
        for method in methods {
            let response = self.channel.call(&method).await;
            assert!(response.name().ends_with("Ok"), "{:?}: {response:?}", self.route);
        }
        None
    }

    async fn create(&self, name: &str, dead_letter_queue: &str, ttl_ms: Option<u64>) {
        let settings = with!(QueueSettings {
            dead_letter_queue: dead_letter_queue.to_owned(),
            ttl_ms: ttl_ms
        });
        let mut queues = QueueServiceClient::new(self.cluster.connect(1, &self.token).await);
        queues
            .create_queue(with!(CreateQueueRequest { name: name, settings: settings }))
            .await
            .unwrap();
    }

    /// Sends one record along the route, and returns the response.
    async fn send(&mut self) -> String {
        let (first, last) = (self.first.as_str(), self.last.as_str());
        let (exchange, key) = match self.route {
            Route::Reply => ("", last),
            Route::DeadLetterExchange | Route::DeadLetterQueue => ("", first),
            Route::Redrive | Route::Move => return self.send_and_move().await,
            _ => (first, last),
        };
        let publish = Method::BasicPublish {
            reserved: 0,
            exchange: exchange.into(),
            routing_key: key.into(),
            mandatory: false,
            immediate: false,
        };
        format!("{:?}", self.channel.call(&publish).await)
    }

    async fn send_and_move(&self) -> String {
        let origin =
            RecordHeader { name: DEAD_LETTER_QUEUE.into(), value: Some(self.last.clone().into()) };
        let record = Record { headers: vec![origin], ..Record::default() };
        let mut queues = QueueServiceClient::new(self.cluster.connect(1, &self.token).await);
        queues
            .send(with!(SendRequest { queue: queue(&self.first), records: [record] }))
            .await
            .unwrap();
        if self.route == Route::Redrive {
            let request = with!(RedriveQueueRequest { queue: queue(&self.last) });
            return format!("{:?}", queues.redrive_queue(request).await);
        }
        let task =
            json!({"SourceArn": arn(&self.first), "DestinationArn": arn(&self.last)}).to_string();
        let started =
            sqs_client::call(self.cluster, 1, &self.token, "StartMessageMoveTask", task.as_bytes());
        started.await.1.to_string()
    }

    async fn progress(&self, name: &str) -> QueuePartition {
        let mut queues = QueueServiceClient::new(self.cluster.connect(3, ADMIN).await);
        let request = with!(DescribeQueueRequest { queue: queue(name) });
        queues.describe_queue(request).await.unwrap().into_inner().partitions.remove(0)
    }
}

fn with_argument(mut method: Method, name: &str, value: Value) -> Method {
    if let Method::QueueDeclare { arguments, .. } | Method::ExchangeDeclare { arguments, .. } =
        &mut method
    {
        arguments.insert(name, value);
    }
    method
}

async fn check(cluster: &Guarded, row: usize, is_denied: bool) {
    let (route, _, operation, result) = ROWS[row];
    let user = format!("user{row}{is_denied}");
    let rights = [(All, ResourceType::Topic, "*"), (All, ResourceType::Group, "*")];
    let token = cluster.user(&user, &rights).await;
    let channel = Client::open(cluster, 1, &token).await.unwrap();
    let (first, last) = (format!("{user}-first"), format!("{user}-last"));
    let mut trial = Trial { cluster, route, token, first, last, channel };
    let _owner = trial.set_up().await;
    if !is_denied {
        let response = trial.send().await;
        let has_arrived = async || trial.progress(&trial.last).await.ready == 1;
        return eventually(&format!("{route:?} delivers after {response}"), has_arrived).await;
    }
    let topic = if operation == Write { &trial.last } else { &trial.first };
    let denial = Acl::allow(format!("User:{user}"), operation, ResourceType::Topic, topic);
    let request = CreateAclsRequest { acls: vec![denial.with_permission(Permission::Deny).into()] };
    cluster.security(1, ADMIN).await.create_acls(request).await.unwrap();

    let response = trial.send().await;

    if result == SET_ASIDE {
        let is_set_aside = async || {
            let set_aside = trial.progress(&trial.first).await.set_aside;
            set_aside.iter().any(|record| record.reason.contains("not authorized"))
        };
        eventually(&format!("{route:?} sets the record aside"), is_set_aside).await;
    } else {
        let denials = ["code: 403", "_AUTHORIZATION_FAILED", "#AccessDenied"];
        assert!(denials.iter().any(|denial| response.contains(denial)), "{route:?}: {response}");
    }
    assert_eq!(trial.progress(&trial.last).await.ready, 0, "{route:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_denial_wins_on_every_indirect_route() {
    let mut cluster = Guarded::start(3, AuthorizationMode::Enforce).await;
    for row in 0..ROWS.len() {
        join_all([false, true].map(|is_denied| check(&cluster, row, is_denied))).await;
    }
    cluster.stop_all().await;
}
