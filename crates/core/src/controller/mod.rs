//! Tasks that act only on the controller, the leader of the metadata Raft group. They balance the
//! replicas, admit brokers that have lost their disks, and choose the voters of the metadata Raft group.
//! Every decision is a metadata command, so a new controller continues where the old one stopped.

pub(crate) mod balancer;
pub(crate) mod replacement;
pub(crate) mod voters;
