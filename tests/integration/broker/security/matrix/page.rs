//! Generates `docs/permissions.md` from the rows of the matrix.

use tidelog_types::acl::ResourceType;

use super::{Kind, Row, amqp, console, grpc, kafka, registry, routes, sqs};

const HEAD: &str = "# Permissions

This page lists the [ACLs](security.md#acls) that each call needs when `security.authorization` is `enforce`. It is generated from a test that makes every call on every broker.

| Caller | gRPC | Kafka |
|---|---|---|
| No credentials, or wrong ones | `UNAUTHENTICATED` | The connection is closed, after `SASL_AUTHENTICATION_FAILED` if the client used SASL |
| Lacks a permission | `TOPIC_`, `GROUP_`, `TRANSACTIONAL_ID_` or `CLUSTER_AUTHORIZATION_FAILED` | The same |
| Has the permissions, or is an administrator | Allowed | Allowed |

- A listing leaves out what the caller may not describe. As in Kafka, Kafka's `ListGroups` shows every group to a caller with `Describe` on the cluster, and `ListConfigResources` names every topic.
- Kafka's `CreateTopics` returns the new topic's configs, partition count and replication factor only with `DescribeConfigs` on the topic.
- `Create` on the cluster allows creating any topic, and `IdempotentWrite` on the cluster allows getting a producer id.
- Producing in a transaction also needs `Write` on the transactional id.
- For a queue, the topic is the queue's topic, and the group is `queue.NAME`. `RedriveQueue` writes to the queue and reads its dead-letter queue. [Queues](queues.md#security) has the rules for dead-letter queues and existing topics, and the pages on [AMQP](amqp.md#security) and [SQS](sqs.md#security) have their errors and the other cases.
- The ACLs of topic `T` govern the subjects `T-key` and `T-value`. Any other subject counts as a topic of the same name. A schema that is read by id needs `Describe` for one of its subjects, and a reference needs it for the subject that it names. `GetSchema` includes the texts of a schema's references. Importing a schema with its id also needs `AlterConfigs` on the cluster.
- A failed `Append` tells its writer the versions of the keys in its conditions, even without `Read`.
- A read with a token and a consumer group also needs `Describe` on that group and on the token's topics. `TraceEvent` searches only the topics that the caller may read.
- An exchange is the topic `exchange.NAME`. A binding or a move task reads its source and writes to its destination.
- `RestoreTopic` also needs `Read` on the deleted topic and `Create` on the new one. `DescribeRemote` leaves out the topics that the caller may not describe.
- `ExportToMirror` returns users only over TLS, and to a caller with `Alter` on the cluster. `DescribeMirrors` leaves out the topics that the caller may not describe.
- Naming another user for a [route](routes.md) needs `Alter` on the cluster. `ListRoutes` lists the dead-letter route of a queue with `Describe` on its topic.
- `PreviewChanges` needs `DescribeConfigs` on the cluster for defaults, and `Describe` on it for users and ACLs.
- `ImportQueue` also needs what declaring the queue, its exchanges and its bindings needs. `ExportQueue` leaves out the exchanges that the caller may not describe.
- A share group also needs `Read` on each topic that it consumes, or whose offsets it changes.
- The console's login page, its assets and its OpenAPI description need no credentials. Its pages on operations list only the topics and the transactional ids that the caller may describe, and a queue's page shows dead letters only with `Read` on their topic.
- gRPC's `DescribeTopics` includes the topic's configs, because producers need them.
- gRPC health checks and reflection, `/healthz` and `/readyz` need no credentials. `/metrics` needs `Describe` on the cluster, unless `security.anonymous_metrics` is set.
";

fn table(title: &str, mut rows: Vec<Row>) -> String {
    rows.sort_by_key(|row| row.name);
    let line = |row: &Row| {
        let right = |(operation, kind, name): &super::Right| match kind {
            _ if name.starts_with("exchange.") => format!("`{operation}` on the exchange"),
            ResourceType::TransactionalId => format!("`{operation}` on the transactional id"),
            ResourceType::Topic if row.name.starts_with("InitProducer") => {
                format!("`{operation}` on any topic")
            }
            _ => format!("`{operation}` on the {}", ResourceType::name(*kind).to_lowercase()),
        };
        let rights: Vec<_> = row.rights.iter().map(right).collect();
        let needs = match row.kind {
            Kind::Open => "No credentials".to_owned(),
            _ if rights.is_empty() => "Any principal".to_owned(),
            Kind::Filtered(_) => format!("Any principal; lists what has {}", rights.join(", ")),
            Kind::Guarded | Kind::Forwarded(_) => rights.join(", "),
        };
        let quote = if row.name.contains('/') { "`" } else { "" };
        format!("| {quote}{}{quote} | {needs} |\n", row.name)
    };
    format!(
        "\n## {title}\n\n| Call | Needs |\n|---|---|\n{}",
        rows.iter().map(line).collect::<String>()
    )
}

#[test]
fn the_page_matches_the_rows() {
    let page = [
        HEAD.to_owned(),
        table("gRPC", grpc::rows()),
        table("Kafka", kafka::rows()),
        table("AMQP", amqp::rows()),
        table("SQS", sqs::rows()),
        table("Schema registry", registry::rows()),
        table("Console", console::rows()),
        routes::table(),
    ]
    .concat();
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../docs/permissions.md");
    if std::env::var_os("UPDATE").is_some() {
        std::fs::write(path, &page).unwrap();
    }
    assert!(
        std::fs::read_to_string(path).unwrap() == page,
        "docs/permissions.md is stale: run with UPDATE=1"
    );
}
