//! The replicas on this broker. Background tasks make them match the cluster metadata: `reconcile`
//! opens and deletes replicas, `reassignment` changes the voters of the Raft groups that this
//! broker leads, `leaders` reports and balances leadership, and `repair` replaces corrupt replicas.
//! Requests find a replica in `cluster::hosted`.

pub(crate) mod availability;
pub(crate) mod leaders;
pub(crate) mod quorums;
pub(crate) mod reassignment;
pub(crate) mod reconcile;
pub(crate) mod repair;
