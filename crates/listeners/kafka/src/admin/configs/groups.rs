//! The configs of share groups.

use tidelog_kafka_wire::messages::describe_configs::DescribeConfigsResourceResult as Entry;
use tidelog_listener::Error;
use tidelog_listener::auth::Operation;
use tidelog_queues::QueueAccess;
use tidelog_queues::share_groups::CONFIG_DEFAULTS;

use super::DEFAULT_CONFIG;
use crate::Context;

/// The resource type of a group.
pub(super) const GROUP: i8 = 32;

/// The source of a config that is set on a group.
const DYNAMIC_GROUP_CONFIG: i8 = 8;

pub(super) fn describe(cx: &Context, group: &str) -> Result<Vec<Entry>, Error> {
    let mut set = cx.session.queues().share_group(group, Operation::DescribeConfigs)?.configs()?;
    let entries = CONFIG_DEFAULTS.into_iter().map(|(name, default)| {
        let config_source =
            if set.contains_key(name) { DYNAMIC_GROUP_CONFIG } else { DEFAULT_CONFIG };
        let value = Some(set.remove(name).unwrap_or_else(|| default.to_owned()));
        Entry { name: name.to_owned(), value, config_source, ..Entry::default() }
    });
    Ok(entries.collect())
}

/// Sets configs, or removes those whose value is `None`.
pub(super) async fn alter(
    cx: &Context,
    group: &str,
    changes: Vec<(String, Option<String>)>,
    validate_only: bool,
) -> Result<(), Error> {
    cx.session
        .queues()
        .share_group(group, Operation::AlterConfigs)?
        .change_configs(changes, validate_only)
        .await
}
