//! Finds the consumer groups that read a topic.

use crate::Failure;
use tidelog_client::admin::GroupDescription;
use tidelog_client::{Client, ErrorCode};
use tidelog_types::TopicName;

/// The groups that read a topic, each with only that topic's partitions.
pub async fn groups_of(
    client: &Client,
    topic: &TopicName,
) -> Result<Vec<GroupDescription>, Failure> {
    let admin = client.admin();
    let mut groups = Vec::new();
    for group in admin.list_groups().await? {
        let mut info = match admin.describe_group(group.group.as_str()).await {
            Ok(info) => info,
            // The group was deleted after it was listed.
            Err(error) if error.code() == Some(ErrorCode::GroupIdNotFound) => continue,
            Err(error) => return Err(error.into()),
        };
        info.partitions.retain(|at| at.partition.topic == *topic);
        groups.extend((!info.partitions.is_empty()).then_some(info));
    }
    Ok(groups)
}
