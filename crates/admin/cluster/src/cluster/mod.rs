//! `tidelog cluster`: inspects the cluster, and drains, removes and upgrades brokers.

mod balancer;
pub mod brokers;
pub mod can_stop;
pub mod config;
pub mod drain;
pub mod finalize_upgrade;
pub mod health;
pub mod info;
pub mod log_level;
mod outage;
pub mod pre_stop;
mod reachability;
pub mod rebalance;
pub mod remove;
pub mod replace;
pub mod resize;
pub mod stop_waiting;
