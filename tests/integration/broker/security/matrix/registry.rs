//! The rows for the schema registry's routes.

use futures_util::future::FutureExt;
use tidelog_types::acl::AclOperation::{AlterConfigs, Delete, Describe, DescribeConfigs, Write};
use tidelog_types::acl::ResourceType::Topic;

use super::Kind::{self, Filtered, Forwarded, Guarded as Plain};
use super::{ABSENT, Row, http};
use crate::kafka::client::TOPIC;
use crate::security::guarded::{ADMIN, Guarded, Right, on_cluster, on_topic};

const SCHEMA: &str = r#"{"schema": "\"int\""}"#;

/// Registers schema 1 for the topic.
pub(super) async fn prepare(cluster: &Guarded) {
    http(cluster, 1, "registry", ADMIN, &format!("POST /subjects/{TOPIC}-value/versions"), SCHEMA)
        .await;
}

fn row(route: &'static str, body: &'static str, rights: &[Right], kind: Kind) -> Row {
    let call: super::Caller =
        Box::new(move |cluster, id, token| call(cluster, id, token, route, body).boxed_local());
    Row { name: route, rights: rights.into(), kind, call }
}

async fn call(cluster: &Guarded, id: u32, token: &str, route: &str, body: &str) -> String {
    let topic = if route.starts_with("DELETE /subjects") { ABSENT } else { TOPIC };
    let mut target = route
        .replace("{subject}", &format!("{topic}-value"))
        .replace("{id}", "1")
        .replace("{version}", "1");
    if target.contains("{guid}") {
        let schema = http(cluster, id, "registry", ADMIN, "GET /schemas/ids/1", "").await;
        target = target.replace("{guid}", &schema.split_once("\"guid\":\"").unwrap().1[..36]);
    }
    http(cluster, id, "registry", token, &format!("{target}?defaultToGlobal=true"), body).await
}

#[rustfmt::skip]
pub(super) fn rows() -> Vec<Row> {
    let (describe, alter, delete) = ([on_topic(Describe)], [on_topic(AlterConfigs)], [(Delete, Topic, ABSENT)]);
    let (defaults, set_defaults) = ([on_cluster(DescribeConfigs)], [on_cluster(AlterConfigs)]);
    let (level, mode, ok) = (r#"{"compatibility": "FULL"}"#, r#"{"mode": "READWRITE"}"#, Forwarded("200 OK"));
    vec![
        row("GET /", "", &[], ok),
        row("GET /schemas", "", &describe, Filtered(TOPIC)),
        row("GET /schemas/types", "", &[], ok),
        row("GET /schemas/ids/{id}", "", &describe, ok),
        row("GET /schemas/ids/{id}/schema", "", &describe, ok),
        row("GET /schemas/ids/{id}/subjects", "", &describe, ok),
        row("GET /schemas/ids/{id}/versions", "", &describe, ok),
        row("GET /schemas/guids/{guid}", "", &describe, ok),
        row("GET /contexts", "", &[], ok),
        row("GET /subjects", "", &describe, Filtered(TOPIC)),
        row("POST /subjects/{subject}", SCHEMA, &describe, ok),
        row("DELETE /subjects/{subject}", "", &delete, Plain),
        row("GET /subjects/{subject}/versions", "", &describe, ok),
        row("POST /subjects/{subject}/versions", SCHEMA, &[on_topic(Write)], ok),
        row("GET /subjects/{subject}/versions/{version}", "", &describe, ok),
        row("DELETE /subjects/{subject}/versions/{version}", "", &delete, Plain),
        row("GET /subjects/{subject}/versions/{version}/schema", "", &describe, ok),
        row("GET /subjects/{subject}/versions/{version}/referencedby", "", &describe, ok),
        row("POST /compatibility/subjects/{subject}/versions", SCHEMA, &describe, ok),
        row("POST /compatibility/subjects/{subject}/versions/{version}", SCHEMA, &describe, ok),
        row("GET /config", "", &defaults, ok),
        row("PUT /config", level, &set_defaults, ok),
        row("DELETE /config", "", &set_defaults, ok),
        row("GET /config/{subject}", "", &describe, ok),
        row("PUT /config/{subject}", level, &alter, ok),
        row("DELETE /config/{subject}", "", &alter, ok),
        row("GET /mode", "", &defaults, ok),
        row("PUT /mode", mode, &set_defaults, ok),
        row("GET /mode/{subject}", "", &describe, ok),
        row("PUT /mode/{subject}", mode, &alter, ok),
        row("DELETE /mode/{subject}", "", &alter, ok),
    ]
}
