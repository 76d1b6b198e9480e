//! The commands that write and read records: `produce`, `consume`, `tail`, `key` and `queue`.
//!
//! A thread parses stdin into records for the client's producer. In the other direction, a sink formats
//! the client's records for stdout. This code runs for every record, so `release` builds optimize it.
//!
//! # Invariants
//!
//! - `consume` and `tail` print record contents unescaped. All other text from users is escaped.
//! - Every command follows the rules in `tidelog-terminal`.

pub mod consume;
pub mod key;
pub mod produce;
pub mod queue;
pub mod tail;
