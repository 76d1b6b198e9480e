//! Keeps a cluster from giving out a schema id that a mirror's source uses for another schema.

use std::sync::Arc;

use tidelog_types::FeatureLevel;

use crate::metadata::Machine;

/// How many ids stay free for the source. A restore of the source skips far fewer.
const SCHEMA_ID_GAP: u32 = 100_000;

impl Machine {
    /// Skips the ids that the sources of the unfinished mirrors may have used, or may still use.
    pub(in crate::metadata) fn avoid_source_schema_ids(&mut self) {
        let mirrors = self
            .mirrors
            .all()
            .iter()
            .filter(|(_, mirror)| mirror.settings.copies_schemas && !mirror.is_finished);
        let last = mirrors.map(|(name, _)| self.ledger(name).last_schema_id()).max();
        if let Some(last) = last.filter(|_| self.feature_level >= FeatureLevel::FAILOVERS) {
            self.skip_schema_ids_to(last.saturating_add(SCHEMA_ID_GAP));
        }
    }

    pub(super) fn skip_schema_ids_to(&mut self, last: u32) {
        let count = last.saturating_sub(self.schemas.last_id());
        if count > 0 {
            Arc::make_mut(&mut self.schemas).skip_ids(count);
        }
    }

    /// For the mirrors that are older than their ledgers: any schema here may be the source's last one.
    pub(in crate::metadata) fn assume_source_schema_ids(&mut self) {
        for (name, _) in
            self.mirrors.all().iter().filter(|(_, mirror)| mirror.settings.copies_schemas)
        {
            Arc::make_mut(&mut self.ledgers).of(name).last_schema_id = self.schemas.last_id();
        }
    }
}
