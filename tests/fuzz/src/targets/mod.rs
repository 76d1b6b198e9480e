//! The fuzz targets, grouped by crate.

mod amqp;
mod archive;
mod auth;
mod backup;
mod batch;
mod broker;
mod kafka;
mod log;
mod proto;
mod raft;
mod sqs;
mod state;
mod text;

use crate::engine::Target;

/// All targets.
pub static ALL: &[Target] = &[
    batch::BATCH,
    log::START_POINT,
    log::SEGMENT,
    log::VOTES,
    log::RECOVERY_OF_SEGMENT,
    log::RECOVERY_OF_INDEX,
    log::RECOVERY_OF_START,
    log::RECOVERY_OF_COMPACTED,
    state::PARTITION_COMMAND,
    state::PARTITION_SNAPSHOT,
    state::METADATA_COMMAND,
    state::METADATA_REPLY,
    state::METADATA_SNAPSHOT,
    state::GROUP_COMMAND,
    state::GROUP_SNAPSHOT,
    state::TRANSACTION_COMMAND,
    state::QUEUE_COMMAND,
    state::MODE_COMMAND,
    archive::ARCHIVE,
    proto::MESSAGES,
    proto::FRAMING,
    proto::STATUS,
    kafka::REQUEST,
    kafka::RESPONSE,
    amqp::FRAME,
    sqs::QUERY,
    auth::CREDENTIALS,
    raft::REQUEST,
    raft::MEMBERSHIP,
    raft::RECOVERIES,
    text::NAMES,
    broker::IDENTITY,
    backup::BACKUP,
];

/// Converts a decoder's result to a verdict.
fn verdict<T, E: std::fmt::Display>(result: Result<T, E>, ok: impl FnOnce(T) -> String) -> String {
    result.map_or_else(|err| err.to_string(), ok)
}

/// Returns the start of a value's `Debug` output, which names its variant. The rest is never
/// formatted.
fn variant(value: &impl std::fmt::Debug) -> String {
    struct Beginning(String);
    impl std::fmt::Write for Beginning {
        fn write_str(&mut self, text: &str) -> std::fmt::Result {
            self.0.push_str(text);
            if self.0.len() < 16 { Ok(()) } else { Err(std::fmt::Error) }
        }
    }
    let mut beginning = Beginning(String::new());
    // The writer returns an error to stop formatting early.
    let _ = std::fmt::write(&mut beginning, format_args!("{value:?}"));
    beginning.0
}

/// Recomputes the checksum on the last line of `text`, which covers all earlier lines.
fn fix_up_last_line(text: &mut [u8]) {
    let digits = 9;
    let Some(at) = text.len().checked_sub(digits) else { return };
    let line = text[..at].iter().rposition(|byte| *byte == b'\n').map_or(0, |end| end + 1);
    let crc = format!("{:08x}\n", crc32c::crc32c(&text[..line]));
    text[at..].copy_from_slice(crc.as_bytes());
}
