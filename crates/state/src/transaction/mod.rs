//! The transaction coordinator: the state of each transactional id (KIP-98, KIP-890).
//!
//! Transactional ids are hashed to the Raft groups that also coordinate consumer groups. Each of
//! those has one [`Table`], with one [`Transaction`] per id. A transaction is a two-phase commit
//! whose participants, partitions and consumer groups, cannot refuse the decision:
//!
//! ```text
//!           Add               End, Abort or Init              Complete
//! Empty ─────────> Ongoing ───────────────────────> Prepare ───────────> Complete
//!                     ^                                                     │
//!                     └──────────────────────── Add ────────────────────────┘
//! ```
//!
//! 1. A participant accepts a transaction's first write only after [`Command::Add`] has recorded
//!    the participant here.
//! 2. [`Command::End`] records the decision. From then on it cannot change.
//! 3. The coordinator's leader sends a marker to every participant, and then proposes
//!    [`Command::Complete`]. After a failover, the new leader sends the markers again.
//!
//! # Transaction numbers
//!
//! Each transaction of an id has the next number. The coordinator returns it to a participant that
//! asks to accept a write, and puts it into the markers. A participant remembers the last number
//! that ended, and refuses a write whose number is not later. So a write that its marker
//! has overtaken cannot open a transaction that would never end. The number also identifies repeated
//! markers, for which Kafka uses the coordinator's epoch.
//!
//! # Fencing
//!
//! The producer epoch rises with every [`Command::Init`] and [`Command::Abort`], and with every
//! transaction under [`Protocol::V2`]. The markers carry the raised epoch, so the participants
//! reject the old one too.

mod command;
mod encoding;
mod ended;
mod entry;
mod table;

pub use command::{Command, Outcome, Participant, Protocol};
pub use ended::ENDED_PRODUCERS_MAX;
pub(crate) use ended::Ended;
pub use entry::{PARTICIPANTS_MAX, Phase, Transaction};
pub use table::{IDLE_MS_MAX, IDS_MAX, Table};
