//! The memory figures in the deployment pages are the ones that the broker computes, and the shipped
//! limits leave room for them.

use tidelog_broker::Config;
use tidelog_broker::config::TlsMode;
use tidelog_broker::limits::{MEMORY_PER_REPLICA, memory_bytes_max, total_memory_bytes_max};

use super::pages::Page;

/// A broker as the files in `deploy/` configure it.
fn deployed(connections: u32) -> Config {
    let mut settings = Config::default();
    settings.limits.connections = connections;
    settings.kafka.bind = Some("127.0.0.1:9092".parse().unwrap());
    settings.amqp.bind = Some("127.0.0.1:5672".parse().unwrap());
    let tls = &mut settings.tls;
    for listener in [&mut tls.client, &mut tls.internal, &mut tls.http] {
        listener.mode = TlsMode::Require;
    }
    settings
}

fn mebibytes(connections: u32) -> u64 {
    total_memory_bytes_max(&deployed(connections)) >> 20
}

fn row(connections: u32) -> String {
    let plain = memory_bytes_max(&deployed(connections)) >> 20;
    format!("| {connections} | {} | {plain} |", mebibytes(connections))
}

/// The bound with 1,000 replicas, which `doctor` checks, rounded up.
fn gibibytes(connections: u32) -> u64 {
    (total_memory_bytes_max(&deployed(connections)) + 1_000 * MEMORY_PER_REPLICA).div_ceil(1 << 30)
}

#[test]
fn the_deployments_state_the_computed_memory_bound_and_allow_for_it() {
    let default = Config::default().limits.connections;
    for (path, expected) in [
        ("docs/sizing.md", row(default)),
        ("docs/sizing.md", row(256)),
        ("docs/sizing.md", row(128)),
        (
            "deploy/kubernetes/statefulset.yaml",
            format!("limits: {{memory: {}Gi}}", gibibytes(default)),
        ),
        ("deploy/docker/brokers.yaml", format!("mem_limit: {}g", gibibytes(default))),
    ] {
        let page = Page::read(path).expect(path);
        assert!(page.text.contains(&expected), "{path} must say {expected:?}");
    }
}
