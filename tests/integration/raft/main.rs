//! Integration tests that run real nodes over loopback connections.

mod address_change;
mod bootstrap;
mod catch_up;
mod cluster;
mod coordinators;
mod hazards;
mod late_messages;
mod liveness;
mod lost_files;
mod merging;
mod one_way;
mod partitions;
mod power_loss;
mod quiescence;
mod quorums;
mod reconfigure;
mod recycling;
mod repair;
mod replaced;
mod slow_connections;
mod small_disks;
mod stale_acks;
mod throttling;
mod torn_tails;
mod unsafe_recovery;
mod world;
