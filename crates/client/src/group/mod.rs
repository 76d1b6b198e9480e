//! Coordinator requests and committed offsets, shared by the consumer and the admin client.

mod calls;
mod offset;

pub(crate) use calls::{GroupClient, check_count, client, with_deadline};
pub use offset::{CommittedOffset, OffsetCommit};

use tidelog_proto::v1;
use tidelog_types::{GroupName, TopicPartition};

use crate::cluster::ANY_BROKER;
use crate::settings::invalid;
use crate::{Entropy, Environment, Error};

/// Validates a group id.
pub(crate) fn group_name(group: &str) -> Result<GroupName, Error> {
    GroupName::new(group).map_err(|error| invalid("group.id", group, error.to_string()))
}

/// Validates a topic and partition from a response.
pub(crate) fn partition(topic: &str, partition: u32) -> Result<TopicPartition, Error> {
    let wire = v1::TopicPartition { topic: topic.to_owned(), partition };
    TopicPartition::try_from(&wire).map_err(|error| Error::protocol(ANY_BROKER, error.to_string()))
}

/// Generates a version 4 UUID from the environment's entropy, so that simulations are reproducible.
pub(crate) fn uuid(environment: &Environment) -> String {
    let random = |entropy: &dyn Entropy| u128::from(entropy.next());
    let high = random(&*environment.entropy);
    let bits = high << 64 | random(&*environment.entropy);
    let bits = bits & !(0xf << 76 | 0x3 << 62) | 0x4 << 76 | 0x2 << 62;
    format!(
        "{:08x}-{:04x}-{:04x}-{:04x}-{:012x}",
        (bits >> 96) as u32,
        (bits >> 80) as u16,
        (bits >> 64) as u16,
        (bits >> 48) as u16,
        bits & 0xffff_ffff_ffff,
    )
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    #[test]
    fn ids_are_uuids_of_version_4() {
        for (random, expected) in [
            (0, "00000000-0000-4000-8000-000000000000"),
            (u64::MAX, "ffffffff-ffff-4fff-bfff-ffffffffffff"),
        ] {
            let entropy = Arc::new(move || random);
            let environment = Environment { entropy, ..Environment::default() };
            assert_eq!(uuid(&environment), expected);
        }
    }
}
