//! Former names, kept so that existing code compiles.

use crate::{FeatureLevels, RaftGroupId};

/// The former name of [`RaftGroupId`].
#[deprecated(note = "renamed to `RaftGroupId`")]
pub type GroupId = RaftGroupId;

impl FeatureLevels {
    /// The former name of [`Self::UNREPORTED`].
    #[deprecated(note = "renamed to `UNREPORTED`")]
    pub const UNSAID: Self = Self::UNREPORTED;
}
