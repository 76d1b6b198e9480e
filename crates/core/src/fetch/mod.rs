//! Reads for consumers.

pub(crate) mod lookup;
pub(crate) mod offsets;
pub(crate) mod reader;
pub(crate) mod records;
