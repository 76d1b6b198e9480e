//! The positions that users enter, on the command line and in the console, and the preview of an
//! offset reset. This module is for those two, and is not a stable API.

pub mod epoch;
mod grammar;
mod moment;
mod reset;

pub use self::grammar::{From, To, Until};
pub use self::moment::Moment;
pub use self::reset::{Reset, ResetPreview, check_offset};
