//! The legacy layout of the tiering tables' later fields. It is frozen.
//!
//! ```text
//! backups  claims | plan | the set of deleted topics that were read-only
//! ```

use std::collections::BTreeSet;
use std::sync::Arc;

use tidelog_state::codec::{DecodeError, Reader, Writer};
use tidelog_types::TopicId;

use super::{Claims, RestorePlan, TieringTables};

impl TieringTables {
    pub(crate) fn has_backups(&self) -> bool {
        self.claims != Claims::default()
            || *self.plan != RestorePlan::default()
            || self.deleted.values().any(|topic| topic.is_read_only)
    }

    pub(crate) fn write_backups(&self, writer: &mut Writer) {
        let read_only = self.deleted.iter().filter(|(_, topic)| topic.is_read_only);
        let read_only = Vec::from_iter(read_only.map(|(id, _)| *id));
        writer.write(&self.claims).write(&self.plan).write(&read_only);
    }

    pub(crate) fn read_backups(&mut self, reader: &mut Reader<'_>) -> Result<(), DecodeError> {
        (self.claims, self.plan) = reader.read()?;
        for id in reader.read::<BTreeSet<TopicId>>()? {
            Arc::make_mut(self.deleted.get_mut(&id).ok_or(reader.malformed())?).is_read_only = true;
        }
        Ok(())
    }
}
