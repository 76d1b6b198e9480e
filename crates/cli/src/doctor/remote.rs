//! Checks the object store and its permissions.

use tidelog_broker::{Config, probe_remote};

use super::finding::Finding;

const CHECK: &str = "object store";

pub(super) async fn inspect(config: &Config) -> Option<Finding> {
    let url = config.remote.url.as_ref()?;
    Some(match probe_remote(config).await {
        Ok(()) => Finding::ok(CHECK, format!("wrote, listed, read and deleted an object in {url}")),
        Err(problem) => Finding::fail(
            CHECK,
            problem,
            "the broker would start, but could not upload or read tiered records",
        ),
    })
}
