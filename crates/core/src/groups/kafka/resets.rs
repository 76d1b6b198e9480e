//! Audits the offset resets of Kafka's tools.
//!
//! A tool resets offsets with a commit from outside the group. A consumer that assigns its partitions
//! itself sends the same request, every few seconds. So a commit that moves an offset forwards counts
//! as a reset only if it comes from Java's admin client, or if its connection has not committed for
//! the group recently. A commit that lowers or deletes an offset always counts.

use std::time::Duration;

use tidelog_state::group::{Group, OffsetChange, Outcome};
use tidelog_types::sync::MutexExt;
use tokio::time::Instant;

use super::local::LocalGroup;
use crate::Error;
use crate::cluster::rejected;
use crate::security::audit::requests::offsets;

/// The longest pause between two commits of a running consumer.
const COMMIT_INTERVAL_MAX: Duration = Duration::from_secs(15 * 60);

/// The start of the default client id of Java's admin client.
const ADMIN_CLIENT: &str = "adminclient-";

/// A commit from outside the group.
pub(super) struct Resets<'a> {
    group: &'a LocalGroup<'a>,
    /// Whether the commit continues those of a running consumer.
    is_routine: bool,
}

impl<'a> Resets<'a> {
    pub(super) fn of_commit(group: &'a LocalGroup<'a>) -> Self {
        let session = group.session;
        let last = session.login.last_commit.locked().replace((group.name.clone(), Instant::now()));
        let is_recent = last
            .is_some_and(|(name, time)| name == group.name && time.elapsed() < COMMIT_INTERVAL_MAX);
        Self {
            group,
            is_routine: is_recent && !session.caller().client_id.starts_with(ADMIN_CLIENT),
        }
    }

    /// Runs `proposal`, which commits `changes`, and audits those that are resets.
    pub(super) async fn audit(
        &self,
        changes: impl Iterator<Item = &OffsetChange>,
        proposal: impl Future<Output = Result<Outcome, Error>>,
    ) -> Result<Outcome, Error> {
        let resets: Vec<_> = self.group.read(|known| {
            changes.enumerate().filter(|(_, change)| self.is_reset(known, change)).collect()
        });
        let pending = self.group.session.begin_changes(resets.iter().map(|(_, change)| {
            let detail =
                format!("partition={} offset={}", change.partition, change.offset.0.cast_signed());
            offsets("SeekGroup", self.group.name.as_str(), change.name.as_str(), detail)
        }));
        let outcome = proposal.await;
        let error_at = |index: usize| match &outcome {
            Ok(Outcome::Committed(stored)) => stored.get(index)?.clone().err().map(rejected),
            other => other.as_ref().err().cloned(),
        };
        let errors = Vec::from_iter(resets.iter().map(|(index, _)| error_at(*index)));
        pending.finish(|index| errors[index].as_ref());
        outcome
    }

    fn is_reset(&self, known: Option<&Group>, change: &OffsetChange) -> bool {
        let committed = known.and_then(|known| known.committed(change.topic, change.partition));
        // A negative offset deletes the committed one.
        let new = change.offset.0.cast_signed();
        !self.is_routine || committed.is_some_and(|committed| new < committed.offset.to_wire())
    }
}
