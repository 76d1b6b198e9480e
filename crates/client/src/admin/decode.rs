//! Validates and converts the fields of admin responses.

use tidelog_types::{BrokerId, Offset, TopicId, TopicName};

use crate::Error;

pub(crate) fn offset(address: &str, wire: i64) -> Result<Offset, Error> {
    Offset::from_wire(wire)
        .ok_or_else(|| Error::protocol(address, format!("invalid offset {wire}")))
}

pub(super) fn topic_name(address: &str, name: &str) -> Result<TopicName, Error> {
    TopicName::new(name).map_err(|error| Error::protocol(address, error.to_string()))
}

pub(super) fn topic_id(address: &str, id: &str) -> Result<TopicId, Error> {
    id.parse().map_err(|_| Error::protocol(address, format!("invalid topic id {id:?}")))
}

pub(super) fn brokers(ids: Vec<u32>) -> Vec<BrokerId> {
    ids.into_iter().map(BrokerId).collect()
}
