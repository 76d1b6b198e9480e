//! Checks whether other machines can use the broker without credentials.

use tidelog_broker::Settings;

use super::finding::{Finding, Level};

const CHECK: &str = "security";

/// Returns the warnings that the broker logs when it starts. Each includes its own advice.
pub(super) fn inspect(config: &Settings) -> Vec<Finding> {
    let warn = |warning| Finding { level: Level::Warn, ..Finding::ok(CHECK, warning) };
    config.security_warnings().into_iter().map(warn).collect()
}
