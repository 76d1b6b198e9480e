//! The calls that this crate adds to a session.

use tidelog_proto::v1;

tidelog_core::calls! {
    /// The calls for previews.
    pub trait PreviewCalls;
    /// Says what a set of changes would destroy.
    preview_changes(PreviewChangesRequest) -> PreviewChangesResponse = crate::changes, Admin;
}
