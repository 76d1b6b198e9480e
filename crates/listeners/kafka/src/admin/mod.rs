//! Kafka's admin APIs: topics, configs, record deletion, reassignments, elections, the quorum,
//! ACLs, users and quotas.
//!
//! Kafka clients send most of these requests to the controller. Every Tidelog broker names itself
//! as the controller and accepts them: see [`tidelog_listener::kafka_admin`].
//!
//! A request can list many items, such as topics, and each gets its own result. A repeated item
//! gets only one result, so that repetition cannot inflate a response.

mod acls;
mod configs;
mod elections;
mod failure;
mod log_dirs;
mod quorum;
mod quotas;
mod reassignments;
mod records;
mod topics;
mod users;

use std::collections::{BTreeMap, BTreeSet};

use tidelog_kafka_wire::code;
use tidelog_listener::kafka_admin::{AdminView, REPLICATION_FACTOR_MAX};
use tidelog_types::{BrokerId, CollectTree};

pub(crate) use self::acls::{create_acls, delete_acls, describe_acls};
pub(crate) use self::configs::{
    alter_configs, describe_configs, incremental_alter_configs, list_config_resources,
};
pub(crate) use self::elections::elect_leaders;
use self::failure::Failure;
pub(crate) use self::log_dirs::describe_log_dirs;
pub(crate) use self::quorum::describe_quorum;
pub(crate) use self::quotas::{alter_client_quotas, describe_client_quotas};
pub(crate) use self::reassignments::{alter_partition_reassignments, list_partition_reassignments};
pub(crate) use self::records::delete_records;
pub(crate) use self::topics::{create_partitions, create_topics, delete_topics};
pub(crate) use self::users::{alter_user_scram_credentials, describe_user_scram_credentials};

/// The timeout for admin requests that don't specify one. It is below the 30 s that Kafka clients
/// wait by default, so the broker responds before the client gives up.
const TIMEOUT_MS_DEFAULT: i32 = 25_000;

/// Partition numbers by topic name.
type Partitions = BTreeMap<String, BTreeSet<i32>>;

/// Removes items with duplicate keys, keeping the first of each in request order. Pairs each kept
/// item with whether its key occurred more than once.
fn flag_repeats<T, K: Ord>(items: Vec<T>, key: impl Fn(&T) -> K) -> Vec<(T, bool)> {
    let mut positions = BTreeMap::new();
    let mut kept: Vec<(T, bool)> = Vec::new();
    for item in items {
        let position = *positions.entry(key(&item)).or_insert(kept.len());
        match kept.get_mut(position) {
            Some((_, is_repeated)) => *is_repeated = true,
            None => kept.push((item, false)),
        }
    }
    kept
}

/// Collects a request's partitions by topic, merging entries that name the same topic.
fn merge(topics: impl IntoIterator<Item = (String, Vec<i32>)>) -> Partitions {
    let mut merged = Partitions::new();
    for (topic, partitions) in topics {
        merged.entry(topic).or_default().extend(partitions);
    }
    merged
}

/// All partitions that the caller may describe.
fn all_partitions(view: &AdminView) -> Partitions {
    view.topics()
        .map(|(name, count)| (name.to_owned(), (0..count as i32).collect_tree()))
        .collect_tree()
}

/// Validates the replica list that a client gave for a partition, and converts it to broker ids.
fn replicas(ids: &[i32]) -> Result<Vec<BrokerId>, Failure> {
    let invalid = |message| Failure::new(code::INVALID_REPLICA_ASSIGNMENT, message);
    if !(1..=REPLICATION_FACTOR_MAX as usize).contains(&ids.len()) {
        let (max, count) = (REPLICATION_FACTOR_MAX, ids.len());
        return Err(invalid(format!("a partition must have 1 to {max} replicas, not {count}")));
    }
    let broker = |id: &i32| {
        u32::try_from(*id).map(BrokerId).map_err(|_| invalid(format!("{id} is not a broker id")))
    };
    ids.iter().map(broker).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repeated_item_is_kept_once_at_its_first_position() {
        let kept = flag_repeats(vec![("b", 1), ("a", 2), ("b", 3)], |item| item.0);
        assert_eq!(kept, [(("b", 1), true), (("a", 2), false)]);
    }

    #[test]
    fn replicas_must_be_broker_ids_within_the_replication_limit() {
        assert_eq!(replicas(&[2, 0]), Ok(vec![BrokerId(2), BrokerId(0)]));
        for ids in [&[][..], &[1, -1], &[1; 16]] {
            assert_eq!(replicas(ids).unwrap_err().code, code::INVALID_REPLICA_ASSIGNMENT);
        }
    }
}
