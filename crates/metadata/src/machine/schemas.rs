//! Applies the changes to schemas and subjects.

use std::sync::Arc;

use crate::schemas::SchemaTables;
use crate::schemas::change::SchemaChange;
use crate::{Machine, Outcome, Reply};

impl Machine {
    /// The schemas and subjects. The pointer changes whenever they do.
    #[must_use]
    pub const fn schemas(&self) -> &Arc<SchemaTables> {
        &self.schemas
    }

    pub(crate) fn change_schemas(&mut self, change: &SchemaChange) -> Reply {
        let before = Arc::clone(&self.schemas);
        if matches!(change, SchemaChange::Register { id: None, schema, .. } if before.id_of(schema.guid).is_none())
        {
            self.avoid_source_schema_ids();
            self.avoid_peer_schema_ids();
        }
        // A rejected change must skip no ids.
        let mut tables = Arc::unwrap_or_clone(std::mem::replace(&mut self.schemas, before));
        tables.revision += 1;
        match change {
            SchemaChange::Register { subject, revision, schema, id, version } => {
                tables.check_revision(subject, *revision)?;
                tables.register(subject, schema, *id, *version)?;
            }
            SchemaChange::Delete { subject, revision, versions, is_permanent } => {
                if !tables.has_any(subject, versions, *is_permanent) {
                    return Ok(Outcome::ConfigsSet);
                }
                tables.check_revision(subject, *revision)?;
                tables.delete(subject, versions, *is_permanent)?;
            }
            SchemaChange::Configure(subject, setting) => {
                tables.configure(subject.as_deref(), *setting)?;
            }
        }
        self.schemas = Arc::new(tables);
        Ok(Outcome::ConfigsSet)
    }
}
