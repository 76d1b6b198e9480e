//! The former names of public types. Each is re-exported at its old path.

/// The former name of [`LoadStats`].
#[deprecated(note = "renamed to `LoadStats`")]
pub type Tide = crate::demo::LoadStats;

/// The former name of [`WorkDir`].
#[deprecated(note = "renamed to `WorkDir`")]
pub type Place = crate::local::WorkDir;
