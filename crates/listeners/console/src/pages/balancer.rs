//! The balancer's copies and warnings, and the cluster settings.

use serde_json::json;
use tidelog_proto::v1;

use crate::call::{Call, Outcome, Reply};
use crate::command::Command;

pub(crate) async fn show(call: &Call) -> Outcome {
    let status = call.session.describe_balancer(v1::DescribeBalancerRequest {}).await?;
    let described =
        call.session.describe_cluster_settings(v1::DescribeClusterSettingsRequest {}).await?;
    let settings = described.settings.iter();
    let settings =
        settings.map(|it| json!({"name": it.name, "value": it.value, "source": it.source}));
    let copies = status.copies.iter().map(|it| {
        json!({
            "topic": it.topic, "partition": it.partition, "broker": it.broker_id, "reason": it.reason,
            "bytes": it.log_bytes, "copied": it.copied_bytes, "rate": it.bytes_per_second, "obstacle": it.obstacle,
        })
    });
    let (settings, copies) = (Vec::from_iter(settings), Vec::from_iter(copies));
    Ok(Reply::Page(
        "balancer.html",
        json!({"mode": status.mode, "warnings": status.warnings, "copies": copies, "settings": settings}),
    ))
}

pub(crate) async fn configure(call: &Call) -> Outcome {
    let (name, value) = (call.params.text("name"), call.params.text("value").trim());
    let command = Command::new("cluster", "config");
    let (command, message) = match value {
        "" => (command.option("delete", name), format!("Reset {name} to its default.")),
        _ => (command.option("set", &format!("{name}={value}")), format!("Set {name} to {value}.")),
    };
    let value = (!value.is_empty()).then(|| value.to_owned());
    let settings = vec![v1::ConfigValue { name: name.to_owned(), value }];
    let request = v1::AlterClusterSettingsRequest { settings, ..Default::default() };
    call.session.alter_cluster_settings(request).await?;
    Reply::done("/operations/balancer".to_owned(), message, &command)
}
