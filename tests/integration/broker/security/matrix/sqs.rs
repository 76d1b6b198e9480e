//! The rows for the SQS actions.

use futures_util::future::FutureExt;
use serde_json::{Value, json};
use tidelog_types::acl::AclOperation::{AlterConfigs, Create, Delete, Describe, Read, Write};
use tidelog_types::acl::ResourceType::{Group, Topic};
use tokio::sync::Mutex;

use super::Kind::{self, Filtered, Forwarded, Guarded as Plain};
use super::{ABSENT, QUEUE, Row, WORKER, new_name, on_queue};
use crate::queues::sqs_client::{self, arn};
use crate::security::guarded::{ADMIN, Guarded, Right};

/// The queues that the move tasks empty.
const STARTED: &str = "started";
const CANCELLED: &str = "cancelled";

/// Creates the resources that the rows use.
pub(super) async fn prepare(cluster: &Guarded) {
    for queue in [STARTED, CANCELLED] {
        call(cluster, 1, ADMIN, "CreateQueue", json!({"QueueName": queue})).await;
    }
}

async fn call(cluster: &Guarded, id: u32, token: &str, action: &str, body: Value) -> Value {
    sqs_client::call(cluster, id, token, action, body.to_string().as_bytes()).await.1
}

fn row(action: &'static str, body: Value, rights: &[Right], kind: Kind) -> Row {
    Row {
        name: action,
        rights: rights.into(),
        kind,
        call: Box::new(move |cluster, id, token| {
            let body = serde_json::from_str(&body.to_string().replace("NEW", &new_name())).unwrap();
            call(cluster, id, token, action, body).map(|it| it.to_string()).boxed_local()
        }),
    }
}

#[rustfmt::skip]
pub(super) fn rows() -> Vec<Row> {
    let on_jobs = |mut body: Value| {
        body["QueueUrl"] = json!(QUEUE);
        body
    };
    let message = json!({"Id": "a", "MessageBody": "b"});
    let received = json!({"Id": "a", "ReceiptHandle": "invalid", "VisibilityTimeout": 0});
    let batch = |entry: &Value| on_jobs(json!({"Entries": [entry]}));
    let (describe, write, alter) = ([on_queue(Describe)], [on_queue(Write)], [on_queue(AlterConfigs)]);
    vec![
        row("CreateQueue", json!({"QueueName": "NEW"}), &[(Create, Topic, "new-*"), (Describe, Topic, "new-*")], Forwarded("QueueUrl")),
        row("DeleteQueue", json!({"QueueUrl": ABSENT}), &[(Delete, Topic, ABSENT)], Plain),
        row("GetQueueUrl", json!({"QueueName": QUEUE}), &describe, Forwarded("QueueUrl")),
        row("GetQueueAttributes", on_jobs(json!({"AttributeNames": ["All"]})), &describe, Forwarded("QueueArn")),
        row("ListQueues", json!({}), &describe, Filtered(QUEUE)),
        row("ListDeadLetterSourceQueues", on_jobs(json!({})), &describe, Plain),
        row("ListQueueTags", on_jobs(json!({})), &describe, Plain),
        row("SetQueueAttributes", on_jobs(json!({"Attributes": {"DelaySeconds": "0"}})), &alter, Plain),
        row("TagQueue", on_jobs(json!({"Tags": {"k": "v"}})), &alter, Plain),
        row("UntagQueue", on_jobs(json!({"TagKeys": ["other"]})), &alter, Plain),
        row("SendMessage", on_jobs(message.clone()), &write, Forwarded("MessageId")),
        row("SendMessageBatch", batch(&message), &write, Forwarded("MessageId")),
        row("ReceiveMessage", on_jobs(json!({})), &WORKER, Plain),
        row("DeleteMessage", on_jobs(received.clone()), &WORKER, Plain),
        row("DeleteMessageBatch", batch(&received), &WORKER, Plain),
        row("ChangeMessageVisibility", on_jobs(received.clone()), &WORKER, Plain),
        row("ChangeMessageVisibilityBatch", batch(&received), &WORKER, Plain),
        row("PurgeQueue", on_jobs(json!({})), &WORKER, Plain),
        row("StartMessageMoveTask", json!({"SourceArn": arn(STARTED), "DestinationArn": arn(QUEUE)}),
            &[(Read, Topic, STARTED), (Read, Group, "queue.started"), on_queue(Write)], Plain),
        row("ListMessageMoveTasks", json!({"SourceArn": arn(QUEUE)}), &describe, Forwarded("Results")),
        Row {
            name: "CancelMessageMoveTask",
            rights: vec![(Read, Topic, CANCELLED), (Read, Group, "queue.cancelled")],
            kind: Forwarded("NumberOfMessagesMoved"),
            call: Box::new(|cluster, id, token| cancel_task(cluster, id, token).boxed_local()),
        },
    ]
}

/// Starts a slow task, and tries to cancel it with `token`.
async fn cancel_task(cluster: &Guarded, id: u32, token: &str) -> String {
    static ONE_TASK_PER_QUEUE: Mutex<()> = Mutex::const_new(());
    let _turn = ONE_TASK_PER_QUEUE.lock().await;
    let entries = Vec::from_iter((0..10).map(|n| json!({"Id": n.to_string(), "MessageBody": "b"})));
    call(
        cluster,
        id,
        ADMIN,
        "SendMessageBatch",
        json!({"QueueUrl": CANCELLED, "Entries": entries}),
    )
    .await;
    let start = json!({
        "SourceArn": arn(CANCELLED), "DestinationArn": arn(QUEUE), "MaxNumberOfMessagesPerSecond": 1,
    });
    let task = call(cluster, id, ADMIN, "StartMessageMoveTask", start).await;
    let response = call(cluster, id, token, "CancelMessageMoveTask", task.clone()).await;
    call(cluster, id, ADMIN, "CancelMessageMoveTask", task).await;
    response.to_string()
}
