//! The calls that this crate adds to a session.

use tidelog_proto::v1;

use crate::calls;

tidelog_core::calls! {
    /// The calls for tiered storage and restores. A call that changes something audits the change itself.
    pub trait TieringCalls;
    /// Returns the progress of uploads and restores.
    describe_remote(DescribeRemoteRequest) -> DescribeRemoteResponse = calls::describe, Admin;
    /// Compares a partition's objects with its manifest.
    check_remote(CheckRemoteRequest) -> CheckRemoteResponse = calls::check, Admin;
    /// Uploads a partition's records now.
    flush_remote(FlushRemoteRequest) -> FlushRemoteResponse = calls::flush, Admin;
    /// Uploads the metadata and the committed offsets now.
    flush_backup(FlushBackupRequest) -> FlushBackupResponse = calls::flush_backup, Admin;
    /// Tells whether the cluster could be restored.
    check_backup(CheckBackupRequest) -> CheckBackupResponse = calls::check_backup, Admin;
    /// Makes the brokers use their object store again.
    claim_store(ClaimStoreRequest) -> ClaimStoreResponse = calls::claim_store, Admin;
    /// Starts to restore a lost cluster.
    restore_cluster(RestoreClusterRequest) -> RestoreClusterResponse = calls::restore_cluster, Admin;
    /// Starts to restore a deleted topic.
    restore_topic(RestoreTopicRequest) -> RestoreTopicResponse = calls::restore_topic, Admin;
}
