//! Sends mutated requests for every SQS action to a running broker, because the handlers check most
//! fields against the queue. `TIDELOG_FUZZ_SEED` and `TIDELOG_FUZZ_REQUESTS` choose another run.

use std::collections::BTreeSet;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};
use tidelog_broker::config::HostPort;
use tidelog_broker::{Broker, Environment};

use super::sqs_client::{arn, call};
use crate::cluster::Cluster;

/// Valid requests for one queue.
fn samples(queue: &str, receipt: &str) -> Vec<(&'static str, Value)> {
    let is_fifo = queue.ends_with(".fifo");
    let attributes = json!({
        "text": {"DataType": "String.x", "StringValue": "v"},
        "number": {"DataType": "Number", "StringValue": "-1.5e3"},
        "bytes": {"DataType": "Binary", "BinaryValue": "AAEC"},
    });
    let trace = json!({"AWSTraceHeader": {"DataType": "String", "StringValue": "Root=1"}});
    let mut message = json!({
        "Id": "a", "MessageBody": "b", "MessageAttributes": attributes, "MessageSystemAttributes": trace,
    });
    match is_fifo {
        true => {
            (message["MessageGroupId"], message["MessageDeduplicationId"]) =
                (json!("g"), json!("d"))
        }
        false => message["DelaySeconds"] = json!(0),
    }
    let target = arn(if is_fifo { "dead.fifo" } else { "dead" });
    let redrive = json!({"deadLetterTargetArn": target, "maxReceiveCount": 3}).to_string();
    let settings = json!({
        "VisibilityTimeout": "0", "DelaySeconds": "0", "MessageRetentionPeriod": "600",
        "MaximumMessageSize": "2048", "RedrivePolicy": redrive,
    });
    let received = json!({"Id": "a", "ReceiptHandle": receipt, "VisibilityTimeout": 0});
    let receive = json!({
        "MaxNumberOfMessages": 10, "VisibilityTimeout": 0, "AttributeNames": ["All"],
        "MessageAttributeNames": ["te.*", "All"], "ReceiveRequestAttemptId": "r",
    });
    let on_queue = [
        ("SendMessage", message.clone()),
        ("SendMessageBatch", json!({"Entries": [message]})),
        ("ReceiveMessage", receive),
        ("DeleteMessage", received.clone()),
        ("DeleteMessageBatch", json!({"Entries": [received]})),
        ("ChangeMessageVisibility", received.clone()),
        ("ChangeMessageVisibilityBatch", json!({"Entries": [received]})),
        ("GetQueueAttributes", json!({"AttributeNames": ["All"]})),
        ("SetQueueAttributes", json!({"Attributes": settings})),
        ("TagQueue", json!({"Tags": {"k": "v"}})),
        ("UntagQueue", json!({"TagKeys": ["k"]})),
        ("ListQueueTags", json!({})),
        ("ListDeadLetterSourceQueues", json!({"MaxResults": 1, "NextToken": "a"})),
        ("PurgeQueue", json!({})),
    ];
    let mut samples = Vec::from(on_queue);
    samples
        .iter_mut()
        .for_each(|(_, body)| body["QueueUrl"] = json!(format!("http://sqs/0/{queue}")));
    let mut settings = settings;
    settings["FifoQueue"] = json!(is_fifo.to_string());
    samples.extend([
        ("CreateQueue", json!({"QueueName": queue, "Attributes": settings, "tags": {"k": "v"}})),
        ("DeleteQueue", json!({"QueueUrl": "http://sqs/0/absent"})),
        ("GetQueueUrl", json!({"QueueName": queue})),
        ("ListQueues", json!({"QueueNamePrefix": "q", "MaxResults": 1, "NextToken": "a"})),
        ("StartMessageMoveTask", json!({"SourceArn": target, "MaxNumberOfMessagesPerSecond": 9})),
        ("ListMessageMoveTasks", json!({"SourceArn": target, "MaxResults": 1})),
        ("CancelMessageMoveTask", json!({"TaskHandle": "h"})),
    ]);
    samples
}

/// Changes one value, key or element, at any depth.
fn mutate(value: &mut Value, rng: &mut StdRng) {
    match value {
        Value::Object(fields) if !fields.is_empty() && rng.random_bool(0.97) => {
            let key = fields.keys().nth(rng.random_range(0..fields.len())).unwrap().clone();
            match rng.random_range(0..12) {
                0 => drop(fields.remove(&key)),
                1 => drop(fields.insert(mutate_text(&key, rng), fields[&key].clone())),
                _ => mutate(&mut fields[&key], rng),
            }
        }
        Value::Array(items) if !items.is_empty() && rng.random_bool(0.9) => {
            match rng.random_range(0..6) {
                0 => items.resize(rng.random_range(0..12), items[0].clone()),
                _ => mutate(&mut items[0], rng),
            }
        }
        Value::String(text) if rng.random_bool(0.9) => *text = mutate_text(text, rng),
        Value::Number(_) if rng.random_bool(0.8) => {
            *value = json!([i64::MIN, -1, 0, 1, 11, 901, 43_201, 1 << 32, i64::MAX].choose(rng));
        }
        _ => {
            let others = json!([null, true, 1.5, u64::MAX, "", "1", [], [[]], {}, {"": {}}]);
            *value = others.as_array().unwrap().choose(rng).unwrap().clone();
        }
    }
}

fn mutate_text(text: &str, rng: &mut StdRng) -> String {
    const PARTS: &[&str] = &[
        "",
        "\0",
        "\n",
        "é",
        "\u{ffff}",
        "🌊",
        "-",
        ".",
        "*",
        ":",
        "/",
        "\"",
        "=",
        "0",
        "-1",
        "e999",
        "ffffffffffffffff",
        "99999999999999999999",
        ".fifo",
        "AWS.",
        "tidelog-id",
        "dlq.history",
    ];
    let part = PARTS.choose(rng).unwrap().repeat(*[1, 1, 1, 300].choose(rng).unwrap());
    let mut chars = Vec::from_iter(text.chars());
    let start = if rng.random_bool(0.3) { 0 } else { rng.random_range(0..=chars.len()) };
    let end =
        if rng.random_bool(0.3) { chars.len() } else { rng.random_range(start..=chars.len()) };
    chars.splice(start..end, part.chars());
    chars.into_iter().collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_mutated_request_succeeds_or_is_the_senders_fault() {
    let mut cluster = Cluster::prepare(1).await;
    let mut settings = cluster.seat(1).config.clone();
    settings.sqs.bind = Some(HostPort { host: "127.0.0.1".to_owned(), port: 0 });
    let env = Environment::system(&settings).unwrap();
    cluster.seat(1).broker = Some(Broker::builder(settings, env).start().await.unwrap());
    cluster.ready().await;
    let must = async |action, body: Value| {
        let (status, response) = call(&cluster, 1, "", action, body.to_string().as_bytes()).await;
        assert_eq!(status, 200, "{response}");
        response
    };
    let mut all = Vec::new();
    for queue in ["dead", "dead.fifo", "q", "q.fifo"] {
        let fifo = json!({"FifoQueue": "true"});
        let attributes = if queue.ends_with(".fifo") { fifo } else { json!({}) };
        must("CreateQueue", json!({"QueueName": queue, "Attributes": attributes})).await;
        if queue.starts_with('q') {
            must("SendMessage", samples(queue, "").remove(0).1).await;
            let got =
                must("ReceiveMessage", json!({"QueueUrl": queue, "WaitTimeSeconds": 20})).await;
            all.extend(samples(queue, got["Messages"][0]["ReceiptHandle"].as_str().unwrap()));
        }
    }

    let number = |name, default| std::env::var(name).map_or(default, |it| it.parse().unwrap());
    let mut rng = StdRng::seed_from_u64(number("TIDELOG_FUZZ_SEED", 1));
    let mut outcomes = BTreeSet::new();
    for _ in 0..number("TIDELOG_FUZZ_REQUESTS", 3_000) {
        let (action, mut request) = all.choose(&mut rng).unwrap().clone();
        (0..rng.random_range(1..3)).for_each(|_| mutate(&mut request, &mut rng));
        let mut body = request.to_string().into_bytes();
        let at = rng.random_range(0..body.len());
        match rng.random_range(0..20) {
            0 => body.truncate(at),
            1 => body[at] = rng.random(),
            _ => {}
        }
        let (status, response) = call(&cluster, 1, "", action, &body).await;
        let is_refusal = (400..500).contains(&status) && response["message"].is_string();
        assert!(status == 200 || is_refusal, "{action} {request}: {status} {response}");
        outcomes.insert(response["__type"].to_string());
    }
    assert!(outcomes.len() >= 10, "the mutations reach only {outcomes:?}");
    assert_eq!(cluster.seat(1).broker.as_ref().unwrap().not_ready(), None);
    cluster.stop_all().await;
}
