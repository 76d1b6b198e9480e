//! Validates group and instance IDs.

use std::fmt::Display;

use tidelog_terminal::Failure;
use tidelog_types::{ErrorCode, GroupName, InstanceId};

/// Validates a group ID, so that an invalid one fails before any prompt or request.
pub(crate) fn group_name(text: &str) -> Result<GroupName, Failure> {
    GroupName::new(text).map_err(|error| invalid_id(&error))
}

/// Validates a static member's instance ID.
pub(crate) fn instance_id(text: &str) -> Result<InstanceId, Failure> {
    InstanceId::new(text).map_err(|error| invalid_id(&error))
}

fn invalid_id(error: &dyn Display) -> Failure {
    // Don't print the ID: it may be very long or contain control characters.
    Failure::usage(format!("{error} ({})", ErrorCode::InvalidGroupId))
        .next_step("choose an ID of 1 to 255 bytes without control characters")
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
