//! The part of recovery that concerns merged segments.

use std::collections::VecDeque;
use std::sync::Arc;

use super::{Names, Recovery};
use crate::error::OpenError;
use crate::log::checkpoint_backups::BACKUP;
use crate::log::file_name;
use crate::log::release::Released;
use crate::segment::Segment;

impl Recovery<'_> {
    /// If `segment` is merged, deletes the files that it has replaced.
    pub(super) fn finish_merge(
        &self,
        segment: &Segment,
        names: &mut Names,
    ) -> Result<(), OpenError> {
        let Some(end) = segment.head.merged_end else { return Ok(()) };
        let first = segment.first_index();
        let mut obsolete = Vec::new();
        for (files, from, extension) in [
            (&mut names.logs, first.next(), "log"),
            (&mut names.checkpoints, first, "start"),
            (&mut names.backups, first, BACKUP),
        ] {
            for index in Vec::from_iter(files.range(from..end).copied()) {
                files.remove(&index);
                obsolete.push(self.dir.join(file_name(index, extension)));
            }
        }
        if !obsolete.is_empty() {
            // The previous process may have died before it synced the rename of the merged file.
            self.env.disk.sync_dir(&self.dir).map_err(self.io("sync directory", &self.dir))?;
        }
        obsolete
            .iter()
            .try_for_each(|path| self.env.disk.remove_file(path).map_err(self.io("remove", path)))
    }

    /// Finds the start of the Raft log: the first checkpoint after the merged segments.
    ///
    /// Errors name the first segment. No state can be rebuilt from merged segments, so a salvage must
    /// set all of them aside.
    pub(super) fn released(
        &self,
        segments: &VecDeque<Arc<Segment>>,
    ) -> Result<Released, OpenError> {
        let Some(last) = segments.iter().rposition(|segment| segment.is_merged()) else {
            return Ok(Released::default());
        };
        let unusable = |file| {
            self.bad_head(
                segments[0].first_index(),
                format!("the log has merged segments, and {file} is missing or corrupt"),
            )
        };
        for (at, segment) in segments.iter().enumerate() {
            let next = segments.get(at + 1).map(|next| next.first_index());
            if let Some(end) = segment.head.merged_end.filter(|end| Some(*end) != next) {
                return Err(unusable(file_name(end, "log")));
            }
        }
        let first = segments.range(last + 1..).find(|segment| segment.has_checkpoint());
        let first =
            first.ok_or_else(|| unusable(file_name(segments[last + 1].first_index(), "start")))?;
        Ok(Released::up_to(first.first_index()))
    }
}
