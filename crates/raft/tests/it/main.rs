//! Integration tests that run real nodes over loopback connections.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod behind;
mod bulk;
mod cluster;
mod coordinators;
mod founding;
mod hazards;
mod late;
mod members;
mod moved;
mod one_way;
mod partitions;
mod quorums;
mod recover;
mod repair;
mod sleep;
mod spares;
mod torn_tails;
mod world;
