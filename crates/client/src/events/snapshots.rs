//! Snapshots of aggregates. They only save time, so any problem with one means that it is ignored.

use bytes::Bytes;
use tidelog_types::Offset;
use tracing::warn;

use super::{Aggregate, Loaded};
use crate::keys::{Append, Keys};

/// The header that describes a snapshot: `FORMAT VERSION END_OFFSET`.
const HEADER: &str = "tidelog-snapshot";

#[derive(Clone, Debug)]
pub(super) struct Snapshots {
    pub(super) keys: Keys,
    pub(super) every: u64,
}

impl Snapshots {
    /// Returns the latest snapshot of a key, if it has the current format and fits the `events`.
    pub(super) async fn load<A: Aggregate>(&self, events: &Keys, key: &Bytes) -> Option<Loaded<A>> {
        let entry = self
            .keys
            .get(key.clone())
            .await
            .inspect_err(|err| warn!(%err, "cannot read a snapshot"));
        let record = entry.ok()?.record?;
        let numbers =
            std::str::from_utf8(record.header(HEADER)?).ok()?.split(' ').map(str::parse::<u64>);
        let [format, version, end] = numbers.collect::<Result<Vec<_>, _>>().ok()?[..] else {
            return None;
        };
        let state = A::from_snapshot(
            record.value.as_ref().filter(|_| format == u64::from(A::SNAPSHOT_FORMAT))?,
        )?;
        // The events' topic may have been re-created or restored since.
        let last = Offset(end).previous()?;
        let event = events.history(key.clone()).offsets(last..=last).next().await.ok()??;
        (event.version() == version).then_some(Loaded { state, version, end: Offset(end) })
    }

    pub(super) async fn save<A: Aggregate>(&self, key: &Bytes, loaded: &Loaded<A>) {
        let Some(snapshot) = loaded.state.to_snapshot() else { return };
        let header = format!("{} {} {}", A::SNAPSHOT_FORMAT, loaded.version, loaded.end);
        if let Err(err) =
            self.keys.append(Append::new().put(key.clone(), snapshot).header(HEADER, header)).await
        {
            warn!(%err, "cannot save a snapshot");
        }
    }
}
