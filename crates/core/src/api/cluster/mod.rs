//! The operators' calls: brokers, replica placement, health, upgrades and recovery.

mod brokers;
mod features;
pub(crate) mod health;
mod moves;
mod outages;
pub(super) mod partitions;
pub(super) mod rebalance;
mod recover;
mod settings;
mod stop;
