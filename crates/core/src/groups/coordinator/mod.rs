//! What a coordinator's leader does for its consumer groups, apart from serving calls: it tracks
//! heartbeats, expires members, follows topic changes and measures lag.

mod expiry;
mod kafka;
mod lag;
pub(crate) mod new_partitions;
mod roster;
mod sessions;

pub(crate) use expiry::maintain;
pub(crate) use kafka::{Delivery, KafkaMemory};
pub(crate) use lag::{Lags, measure};
pub(crate) use sessions::Sessions;
