//! The operators' calls: brokers, replica placement, health, upgrades and recovery.

mod brokers;
mod cluster_settings;
pub(crate) mod connections;
mod features;
pub(crate) mod health;
mod health_summary;
mod moves;
mod outages;
pub(crate) mod partitions;
pub(crate) mod placement;
pub(crate) mod raise;
pub(crate) mod rebalance;
mod recover;
mod remote_health;
pub(crate) mod replacement;
mod replication_factor;
mod settings;
mod stop;
pub(crate) mod stop_reservation;
mod waits;
