//! Rebuilds the first checkpoint of a partition's only replica from its record batches.

use std::collections::BTreeSet;

use bytes::Bytes;
use tidelog_log::{self as log, Log};
use tidelog_state::partition::Machine;
use tidelog_types::batch::{BatchKind, Info};
use tidelog_types::{NodeId, RaftGroupId, Term, Tree};
use tracing::warn;

use super::repair::{RepairError, RepairGuard};
use crate::config::{Members, StoredMembership, log_id};
use crate::node::Node;
use crate::store::membership_codec;

/// The size of one read of the batches.
const READ_BYTES: usize = 1024 * 1024;

impl Node {
    /// Lets a quarantined replica open again if only its checkpoints are damaged. This node must be the
    /// only voter, and the partition must not depend on state that its batches lack: the progress of
    /// queues, an archive or a write mode.
    ///
    /// # Errors
    /// The log has other damage, or the disk failed.
    pub async fn rebuild_checkpoint(&self, group: RaftGroupId) -> Result<(), RepairError> {
        let _guard = RepairGuard::take(&self.shared, group)?;
        let (env, config, me) = (self.shared.log_env(), self.commands_log_config(), self.id());
        let rebuild = move || {
            let log = Log::open_for_rebuild(env, group, config)?;
            let replaced = first_state(&log, me).and_then(|state| log.replace_checkpoints(state));
            log.retire();
            Ok::<_, RepairError>(replaced?)
        };
        self.shared.blocking(rebuild).await??;
        self.shared.scrubber.counters.repaired();
        warn!(%group, "rebuilt a lost checkpoint from the records: producers without retained records are forgotten, and trimmed records in the oldest segment may be readable again");
        Ok(())
    }
}

/// Encodes the membership and the state machine before the first Raft entry.
fn first_state(log: &Log, me: NodeId) -> Result<Bytes, log::Error> {
    let tail = log.first_tail();
    let mut machine = Machine::starting_at(log.log_start());
    while machine.high_watermark() < tail.next_offset {
        let batches = log.read_shared(machine.high_watermark(), tail.next_offset, READ_BYTES)?;
        if batches.is_empty() {
            return Err(log::Error::Gone { index: tail.next_index() });
        }
        for batch in batches {
            let term = Term(batch.leader_epoch().max(0) as u64);
            let time = batch.append_time().unwrap_or_default();
            // The marker of an emptied transaction may have expired, which would leave it open.
            let kind = if batch.has_records() { batch.kind() } else { BatchKind::Plain };
            let info = Info::read(&batch.into_bytes());
            let info = info.map_err(|err| log::Error::Refused { reason: err.to_string() })?;
            machine.restore_batch(info, kind, term, time);
        }
    }
    let last = tail.last.unwrap_or_default();
    machine.resume_after(last, tail.ordinal_next, tail.append_time);
    let members = Members::new_with_defaults(vec![BTreeSet::from_items([me])], []);
    let members =
        membership_codec::encode_stored(&StoredMembership::new(Some(log_id(last)), members));
    Ok([&members[..], &machine.encode()[..]].concat().into())
}
