//! The calls that this crate adds to a session.

use tidelog_proto::v1;

use crate::calls;

tidelog_core::calls! {
    /// The calls for mirrors. A call that changes one audits the change itself.
    pub trait MirrorCalls;
    /// Starts to copy another cluster.
    create_mirror(CreateMirrorRequest) -> CreateMirrorResponse = calls::create, Admin;
    /// Returns the progress of mirrors.
    describe_mirrors(DescribeMirrorsRequest) -> DescribeMirrorsResponse = calls::describe, Admin;
    /// Pauses, resumes or deletes a mirror.
    change_mirror(ChangeMirrorRequest) -> ChangeMirrorResponse = calls::change, Admin;
    /// Compares a mirror's records with its source's.
    verify_mirror(VerifyMirrorRequest) -> VerifyMirrorResponse = calls::verify, Admin;
    /// Makes mirror topics writable.
    promote_mirror(PromoteMirrorRequest) -> PromoteMirrorResponse = calls::promote, Admin;
    /// Turns topics into mirrors of their promoted copies.
    rejoin_mirror(RejoinMirrorRequest) -> RejoinMirrorResponse = calls::rejoin, Admin;
    /// Makes topics read-only or writable.
    set_topic_mode(SetTopicModeRequest) -> SetTopicModeResponse = calls::set_topic_mode, Admin;
    /// Lists the queues and users for a mirror of this cluster.
    export_to_mirror(ExportToMirrorRequest) -> ExportToMirrorResponse = calls::export, Admin;
}
