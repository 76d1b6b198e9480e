//! Loads a broker's configuration from its file and this process's environment.

use std::path::Path;

use tidelog_broker::Config;
use tidelog_broker::config::{ConfigError, MemoryFit};

use crate::cgroup;

/// Loads the configuration from `file` and this process's environment, and fits it to the memory limit.
pub(crate) fn load(file: Option<&Path>) -> Result<(Config, Option<MemoryFit>), ConfigError> {
    Config::load_within(file, variables(), cgroup::memory_limit())
}

/// This process's environment.
pub(crate) fn variables() -> impl Iterator<Item = (String, String)> {
    // Skip environment variables that are not valid UTF-8, on which `std::env::vars` would panic.
    // Tidelog's own keys and values are ASCII.
    std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
}
