//! Reads from archives in a store in memory, and the store in a directory.
#![allow(clippy::unwrap_used, reason = "test helpers may panic")]

mod directory;
mod reads;
