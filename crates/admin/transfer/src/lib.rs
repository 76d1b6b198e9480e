//! The commands that copy whole topics: `topic export`, `import`, `copy` and `restore`, `cluster restore`,
//! `mirror` and `remote`.
//!
//! [`backup`] moves the records itself, so `release` builds optimize this crate. [`mirror`] and [`remote`]
//! only direct the brokers, and report their progress. `docs/inventory.md` says what each way carries.
//!
//! # Invariants
//!
//! - A partial backup is never used: an export and an import both verify the whole file.
//! - Every command follows the rules in `tidelog-terminal`.

pub mod backup;
pub mod mirror;
mod move_report;
pub mod remote;
