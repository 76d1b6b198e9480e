//! Spreads fetch streams over connections, because a broker limits the streams on each.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};

use tidelog_types::sync::MutexExt;

use crate::Error;
use crate::cluster::{Channel, Cluster};

/// A broker allows 256 streams, and HTTP/2 makes further ones wait. The rest is left for streams that
/// are closing.
const STREAMS_MAX: usize = 200;

/// The connections of one consumer or reader, by address. Each open stream holds a reference.
#[derive(Debug, Default)]
pub(super) struct Connections(Mutex<HashMap<String, Vec<Arc<Channel>>>>);

impl Connections {
    /// Returns a connection with room for a stream. Keep it while the stream is open.
    pub(super) fn take(&self, cluster: &Cluster, address: &str) -> Result<Arc<Channel>, Error> {
        let mut all = self.0.locked();
        let open = all.entry(address.to_owned()).or_default();
        if let Some(channel) = open.iter().find(|channel| Arc::strong_count(channel) <= STREAMS_MAX)
        {
            return Ok(Arc::clone(channel));
        }
        let channel = Arc::new(cluster.dial(address)?);
        open.push(Arc::clone(&channel));
        Ok(channel)
    }

    /// Gives no further stream to a connection that may be broken.
    pub(super) fn forget(&self, address: &str, broken: &Arc<Channel>) {
        if let Some(open) = self.0.locked().get_mut(address) {
            open.retain(|channel| !Arc::ptr_eq(channel, broken));
        }
    }
}
