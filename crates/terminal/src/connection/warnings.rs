//! Tells the user why a command that streams records makes no progress.

use std::collections::BTreeMap;
use std::time::Duration;

use tidelog_client::monitor::{EventKind, Events};
use tokio::time::Instant;

use crate::{Color, warn};

/// The least time between two warnings of the same kind.
const INTERVAL: Duration = Duration::from_secs(30);

/// The commands report all other failures themselves.
const PRINTED: [EventKind; 3] =
    [EventKind::PartitionUnavailable, EventKind::ClusterChanged, EventKind::CredentialsRejected];

pub(super) async fn print(mut events: Events, color: Color) {
    let mut printed = BTreeMap::<_, Instant>::new();
    while let Some(event) = events.recv().await {
        let is_due = printed.get(&event.kind).is_none_or(|time| time.elapsed() >= INTERVAL);
        if is_due && PRINTED.contains(&event.kind) {
            printed.insert(event.kind, Instant::now());
            warn(color, &event.to_string());
        }
    }
}
