//! Decides which objects retention may delete.

use tidelog_state::archive::{Archive, Extent};
use tidelog_types::{Offset, Timestamp};

use super::RemoteLog;
use crate::Error;

impl RemoteLog {
    /// The end of the oldest objects that were appended before `oldest`, or that together have at most
    /// `excess` bytes.
    pub async fn expired(
        &self,
        archive: &Archive,
        oldest: Option<Timestamp>,
        mut excess: u64,
    ) -> Result<Option<Offset>, Error> {
        let is_kept = |extent: &Extent, excess| excess == 0 && Some(extent.first_append) >= oldest;
        let is_due =
            |extent: &Extent, excess| extent.bytes <= excess || Some(extent.last_append) < oldest;
        let mut end = None;
        if is_kept(&archive.extent, excess) {
            return Ok(end);
        }
        for listed in &self.manifest(archive).await?.rows {
            let is_whole = is_due(&listed.extent, excess) || is_kept(&listed.extent, excess);
            for row in if is_whole { vec![*listed] } else { self.data_rows(listed).await? } {
                if !is_due(&row.extent, excess) {
                    return Ok(end);
                }
                excess = excess.saturating_sub(row.extent.bytes);
                end = Some(row.extent.end);
            }
        }
        Ok(end)
    }
}
