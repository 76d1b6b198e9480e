//! Parses and prints the names of groups, members, partitions and queues.

use std::fmt::Display;

use crate::Failure;
use tidelog_types::{ErrorCode, GroupName, InstanceId, PartitionId, TopicName, TopicPartition};

/// Validates a group ID, so that an invalid one fails before any prompt or request.
pub fn group_name(text: &str) -> Result<GroupName, Failure> {
    GroupName::new(text).map_err(|error| invalid_id(&error))
}

/// Validates a static member's instance ID.
pub fn instance_id(text: &str) -> Result<InstanceId, Failure> {
    InstanceId::new(text).map_err(|error| invalid_id(&error))
}

fn invalid_id(error: &dyn Display) -> Failure {
    // Don't print the ID: it may be very long or contain control characters.
    Failure::usage(format!("{error} ({})", ErrorCode::InvalidGroupId))
        .next_step("choose an ID of 1 to 255 bytes without control characters")
}

/// A queue's name in a message. It is quoted, because an AMQP client may have put anything in it.
pub fn label(name: &str, namespace: &str) -> String {
    match namespace {
        "" => format!("{name:?}"),
        _ => format!("{name:?} in {namespace:?}"),
    }
}

/// Parses a partition such as `orders/0`.
pub fn topic_partition(text: &str) -> Result<TopicPartition, String> {
    let (topic, partition) = text.rsplit_once('/').ok_or_else(|| {
        format!("{text:?} is not a partition: expected TOPIC/NUMBER, such as orders/0")
    })?;
    let topic = TopicName::new(topic).map_err(|error| error.to_string())?;
    let number =
        partition.parse().map_err(|_| format!("{partition:?} is not a partition number"))?;
    Ok(TopicPartition { topic, partition: PartitionId(number) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_error_for_an_invalid_id_omits_the_id() {
        for id in ["", "a\nb", &"x".repeat(256)] {
            let failure = group_name(id).unwrap_err().to_string();
            assert!(failure.starts_with("group id "), "{failure}");
            assert!(failure.contains("(INVALID_GROUP_ID); choose"), "{failure}");
            assert!(!failure.contains('\n') && failure.len() < 160, "{failure}");
        }
        assert!(instance_id("").unwrap_err().to_string().starts_with("instance id "));
        assert_eq!(group_name("billing").unwrap().as_str(), "billing");
    }
}
