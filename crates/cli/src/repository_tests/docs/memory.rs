//! The memory figures in the deployment pages are the ones that the broker computes.

use tidelog_broker::config::Config;
use tidelog_broker::limits::memory_bytes_max;

use super::pages::Page;

fn mebibytes(connections: Option<u32>) -> u64 {
    let mut config = Config::default();
    config.limits.connections = connections.unwrap_or(config.limits.connections);
    memory_bytes_max(&config) >> 20
}

#[test]
fn the_deployment_pages_state_the_computed_memory_bound() {
    let default = mebibytes(None);
    for (path, expected) in [
        ("docs/deploy/README.md", format!("| the defaults, without replicas | {default} |")),
        ("docs/deploy/README.md", format!("= 256` | {} |", mebibytes(Some(256)))),
        ("docs/deploy/README.md", format!("= 128` | {} |", mebibytes(Some(128)))),
        ("docs/deploy/kubernetes.md", format!("{default} MiB with the default limits")),
        ("deploy/kubernetes/statefulset.yaml", format!("{default} MiB with the default limits")),
    ] {
        let page = Page::read(path).expect(path);
        assert!(page.text.contains(&expected), "{path} must say {expected:?}");
    }
}
