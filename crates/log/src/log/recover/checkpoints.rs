//! The part of recovery that verifies the checkpoints.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use tidelog_types::LogIndex;

use super::{Names, Purpose, Recovery};
use crate::checkpoint::{Checkpoint, MalformedCheckpoint};
use crate::disk;
use crate::error::OpenError;
use crate::log::checkpoint_backups;
use crate::segment::Segment;

impl Recovery<'_> {
    /// Verifies the checkpoint files of all segments. Returns the position in `segments` of the
    /// newest segment whose checkpoint is valid.
    pub(super) fn load_checkpoints(
        &mut self,
        names: &Names,
        segments: &VecDeque<Arc<Segment>>,
    ) -> Result<usize, OpenError> {
        if self.purpose == Purpose::Rebuild {
            let base = segments.iter().rposition(|last| last.is_merged()).map_or(0, |at| at + 1);
            segments.get(base).inspect(|first| first.set_has_checkpoint());
            return Ok(base);
        }
        let mut base = 0;
        let is_only_start = |n: usize| {
            segments[n - 1].is_merged()
                && names.checkpoints.last() == Some(&segments[n].first_index())
        };
        for (n, segment) in segments.iter().enumerate().filter(|(_, segment)| !segment.is_merged())
        {
            let index = segment.first_index();
            if index == LogIndex::ZERO {
                segment.set_has_checkpoint();
                continue;
            }
            let path = segment.path_with("start");
            let loaded = names.checkpoints.contains(&index).then(|| self.load_checkpoint(segment));
            match loaded.transpose()? {
                Some(Ok(())) => {}
                _ if names.backups.contains(&index) && self.restore_checkpoint(segment)? => {}
                // The log needs only its first checkpoint, so delete this one. The state machine
                // recreates it if it applies this part of the log again.
                Some(Err(_)) if n > 0 && !is_only_start(n) => {
                    self.env.disk.remove_file(&path).map_err(self.io("remove", &path))?;
                    self.damaged_starts.push(index);
                    continue;
                }
                Some(Err(reason)) => {
                    return Err(OpenError::Corrupt {
                        path,
                        position: 0,
                        index: Some(index),
                        reason,
                    });
                }
                None if n > 0 => continue,
                None => {
                    let reason = "the first segment's checkpoint is missing".to_owned();
                    return Err(self.corrupt(segment, 0, Some(index), reason));
                }
            }
            segment.set_has_checkpoint();
            base = n;
        }
        Ok(base)
    }

    fn restore_checkpoint(&mut self, segment: &Segment) -> Result<bool, OpenError> {
        let restored = checkpoint_backups::restore(segment, &*self.env.disk);
        let is_restored = restored.map_err(self.io("restore a checkpoint in", &self.dir))?;
        self.damaged_starts.extend(is_restored.then(|| segment.first_index()));
        Ok(is_restored)
    }

    fn load_checkpoint(&self, segment: &Segment) -> Result<Result<(), String>, OpenError> {
        let path = segment.path_with("start");
        let bytes = match disk::read_all(&*self.env.disk, &path) {
            Ok(bytes) => bytes,
            Err(err) if disk::is_unreadable(&err) => return Ok(Err(err.to_string())),
            Err(err) => return Err(self.io("read", &path)(err)),
        };
        Ok(match Checkpoint::decode(&Bytes::from(bytes)) {
            Ok(checkpoint) if checkpoint.frontier == segment.head.log_tail => Ok(()),
            Ok(_) => Err("snapshot file does not match its segment".to_owned()),
            Err(MalformedCheckpoint::NewerFormat(format)) => {
                let supported = Checkpoint::FORMAT;
                return Err(OpenError::NewerFormat { path, format, supported });
            }
            Err(MalformedCheckpoint::Damaged(reason)) => Err(reason.to_owned()),
        })
    }
}
