//! The start page: health, brokers and charts.

use serde_json::{Value, json};
use tidelog_activity::ClusterActivity;
use tidelog_listener::auth::{Operation, Resource};
use tidelog_proto::v1::{
    ClusterHealthRequest, ClusterHealthResponse, DescribeClusterRequest, HealthStatus,
};
use tidelog_types::BrokerId;

use crate::call::{Call, Outcome, Reply, section};
use crate::chart::chart;

pub(crate) async fn show(call: &Call) -> Outcome {
    let cluster = call.session.describe_cluster(DescribeClusterRequest {}).await?;
    let health = call.session.cluster_health(ClusterHealthRequest {}).await;
    let activity =
        health.as_ref().ok().and_then(|_| tidelog_activity::cluster_activity(&call.session).ok());
    let may_describe = call.session.is_allowed(Operation::Describe, Resource::Cluster);
    let brokers = cluster.brokers.iter().map(|broker| {
        let disk = activity.as_ref().and_then(|it| it.brokers.get(&broker.id));
        let address = |listener| {
            let at = broker.addresses.iter().find(|at| at.listener == listener)?;
            Some(format!("{}:{}", at.host, at.port))
        };
        json!({
            "id": broker.id, "alive": broker.alive, "draining": broker.draining, "rack": broker.rack,
            "address": address("client"), "kafka": address("kafka"), "replicas": may_describe.then_some(broker.replicas),
            "is_controller": cluster.controller_id == Some(broker.id),
            "version": broker.software.as_ref().map(|it| &it.version),
            "log_bytes": disk.map(|it| it.log_bytes), "free_bytes": disk.and_then(|it| it.free_bytes),
            "used_bytes": broker.disk_used_bytes, "disk_bytes": broker.disk_used_bytes.zip(broker.disk_free_bytes).map(|(used, free)| used + free),
            "is_low_on_space": health.as_ref().is_ok_and(|it| it.low_on_space_broker_ids.contains(&broker.id)),
        })
    });
    let brokers = Vec::from_iter(brokers);
    Ok(Reply::Page(
        "overview.html",
        json!({
            "cluster_id": cluster.cluster_id, "brokers": brokers, "charts": activity.as_ref().map(charts),
            "health": section(health.map(|it| health_json(&it))),
        }),
    ))
}

pub(crate) fn health_json(health: &ClusterHealthResponse) -> Value {
    let status = match health.status() {
        HealthStatus::Healthy => "healthy",
        HealthStatus::Degraded => "degraded",
        _ => "unavailable",
    };
    let advice = health.replacements.iter().map(|replacement| &replacement.advice);
    let warnings = Vec::from_iter(
        advice
            .chain(&health.warnings)
            .chain(&health.queue_warnings)
            .chain(&health.mirror_warnings)
            .chain(&health.remote_warnings)
            .chain(&health.limit_warnings)
            .chain(&health.storage_warnings)
            .chain(&health.placement_warnings),
    );
    json!({"status": status, "summary": health.summary, "warnings": warnings})
}

fn charts(ClusterActivity { samples, .. }: &ClusterActivity) -> Value {
    fn ms(latency: Option<std::time::Duration>) -> Option<f64> {
        Some(latency?.as_secs_f64() * 1e3)
    }
    let samples = &Vec::from_iter(samples.iter().map(|sample| (sample.time, sample)));
    json!({
        "bytes": chart(samples, &[("Produced", |it| Some(it.produced_bytes)), ("Fetched", |it| Some(it.fetched_bytes))], 1_024.0),
        "records": chart(samples, &[("Produced", |it| Some(it.produced_records))], 1_000.0),
        "latency": chart(samples, &[("p50", |it| ms(it.ack_p50)), ("p99", |it| ms(it.ack_p99))], 1_000.0),
        "lag": chart(samples, &[("All groups", |it| Some(it.lag as f64))], 1_000.0),
    })
}

pub(crate) async fn broker(call: &Call) -> Outcome {
    let configuration = call.session.configuration_of(BrokerId(call.params.choice("id")?)).await?;
    Ok(Reply::Page(
        "broker.html",
        json!({"id": configuration.broker_id, "toml": configuration.toml}),
    ))
}
