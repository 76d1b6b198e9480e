//! Finds compacted topics. Their offsets have gaps, so subtracting two offsets does not give the
//! number of records between them.

use std::collections::BTreeSet;

use tidelog_client::Admin;
use tidelog_client::admin::ConfigEntry;
use tidelog_types::{CollectTree, TopicName};

use crate::Failure;

/// Returns those of `topics` that exist and are compacted.
pub async fn compacted_topics(
    admin: &Admin,
    topics: BTreeSet<TopicName>,
) -> Result<BTreeSet<TopicName>, Failure> {
    if topics.is_empty() {
        return Ok(topics);
    }
    let compacts = |it: &ConfigEntry| it.name == "cleanup.policy" && it.value.contains("compact");
    let mut described = admin.describe_topics(topics).await?;
    described.retain(|(_, info)| info.as_ref().is_ok_and(|it| it.configs.iter().any(compacts)));
    Ok(described.into_iter().map(|(topic, _)| topic).collect_tree())
}
