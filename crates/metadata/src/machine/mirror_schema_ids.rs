//! Keeps a cluster from giving out a schema id that a mirror's source uses for another schema.

use std::collections::BTreeSet;
use std::sync::Arc;

use tidelog_types::Tree;

use crate::Machine;
use crate::mirrors::Mirror;

/// How many ids stay free for the source. A restore of the source skips far fewer.
const SCHEMA_ID_GAP: u32 = 100_000;

impl Machine {
    /// Skips the ids that the sources of the unfinished mirrors may have used, or may still use.
    pub(crate) fn avoid_source_schema_ids(&mut self) {
        let last = self.schema_mirrors().map(|(name, _)| self.ledger(name).last_schema_id()).max();
        if let Some(last) = last.filter(|_| self.keeps_mirror_ledgers()) {
            self.skip_schema_ids_to(last.saturating_add(SCHEMA_ID_GAP));
        }
    }

    /// Skips to an id that no source gives out. Clusters that mirror each other would otherwise skip the
    /// same gap, and then register two schemas under one id. So each takes the ids whose remainder is its
    /// rank among them.
    pub(crate) fn avoid_peer_schema_ids(&mut self) {
        let Some(own) = self.cluster.filter(|_| self.avoids_ids_of_peers()) else {
            return;
        };
        let own = own.to_string();
        let sources = self.schema_mirrors().map(|(_, mirror)| &mirror.settings.source_cluster);
        // Kafka's cluster ids are shorter.
        let peers = BTreeSet::from_items(sources.filter(|source| source.len() == own.len()));
        let count = peers.len() as u32 + 1;
        let rank = peers.iter().filter(|peer| ***peer < own).count() as u32;
        let last = self.schemas.last_id();
        self.skip_schema_ids_to(last.saturating_add((rank + count - last % count) % count));
    }

    fn schema_mirrors(&self) -> impl Iterator<Item = (&String, &Mirror)> {
        let all = self.mirrors.all().iter();
        all.filter(|(_, mirror)| mirror.settings.copies_schemas && !mirror.is_finished)
    }

    pub(super) fn skip_schema_ids_to(&mut self, last: u32) {
        let count = last.saturating_sub(self.schemas.last_id());
        if count > 0 {
            Arc::make_mut(&mut self.schemas).skip_ids(count);
        }
    }

    /// For the mirrors that are older than their ledgers: any schema here may be the source's last one.
    pub(crate) fn assume_source_schema_ids(&mut self) {
        for (name, _) in
            self.mirrors.all().iter().filter(|(_, mirror)| mirror.settings.copies_schemas)
        {
            Arc::make_mut(&mut self.ledgers).of(name).last_schema_id = self.schemas.last_id();
        }
    }
}
