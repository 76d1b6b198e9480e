//! Records what the schema ids in a backup mean, and checks that they mean the same where it is
//! imported. Consumers would otherwise decode the records with another schema.

use std::collections::BTreeSet;

use serde_json::Value;
use tidelog_client::Client;
use tidelog_client::schemas::{Registered, SchemaId};

use super::format::SavedSchema;
use super::import::Import;
use crate::terminal::record::Content;
use crate::terminal::{Failure, warn};

/// The most ids that an export looks up. Binary data that merely looks like an id can have many.
const IDS_MAX: usize = 1_000;

/// The schema ids that keys and values start with. Keeps the lowest, which real ids are among.
#[derive(Debug, Default)]
pub(super) struct SchemaIds(BTreeSet<SchemaId>);

impl SchemaIds {
    pub(super) fn add(&mut self, content: &Content) {
        for bytes in content.key.iter().chain(&content.value) {
            if let Some((id @ SchemaId(1..), _)) = SchemaId::split_prefix(bytes)
                && self.0.insert(id)
                && self.0.len() > IDS_MAX
            {
                self.0.pop_last();
            }
        }
    }

    pub(super) async fn look_up(self, client: &Client) -> Result<Vec<SavedSchema>, Failure> {
        let mut saved = Vec::new();
        for id in self.0 {
            saved.extend(look_up(client, id).await?);
        }
        Ok(saved)
    }
}

/// Returns `None` if the registry does not have the id, or does not show it to this client.
async fn look_up(client: &Client, id: SchemaId) -> Result<Option<SavedSchema>, Failure> {
    match client.schemas().by_id(id).await {
        Ok(Registered { schema, dependencies, .. }) => {
            let format = schema.format.to_string();
            Ok(Some(SavedSchema { id: id.0, format, text: schema.text, dependencies }))
        }
        Err(error) if error.is_retriable() => Err(error.into()),
        Err(_) => Ok(None),
    }
}

impl Import<'_> {
    /// Compares the backup's schemas with the registry's. Only a topic that validates its records
    /// is certain to have ids in them, so for other topics a difference is a warning.
    pub(super) async fn check_schemas(&self) -> Result<(), Failure> {
        let head = &self.contents.head;
        let validates = (head.configs.iter())
            .any(|(name, value)| name.ends_with(".schema.validation") && value != "none");
        let warn = |text: String| warn(self.globals.color(), &text);
        if validates && head.tidelog_backup == 1 {
            warn("the file does not say what its schema ids mean: check the registry".to_owned());
        }
        let (mut missing, mut different) = (Vec::new(), Vec::new());
        for saved in &self.contents.end.schemas {
            match look_up(self.client, SchemaId(saved.id)).await? {
                None => missing.push(saved.id.to_string()),
                Some(found) if !found.is_equivalent(saved) => different.push(saved.id.to_string()),
                Some(_) => {}
            }
        }
        if !missing.is_empty() {
            let ids = missing.join(", ");
            warn(format!(
                "the registry lacks schema ids that the records have ({ids}): import them"
            ));
        }
        if different.is_empty() {
            return Ok(());
        }
        let ids = different.join(", ");
        let problem =
            format!("schema ids in the records mean other schemas in this cluster ({ids})");
        if validates && !self.args.ignore_schemas {
            let advice =
                "nothing was written: restore the registry first, or pass --ignore-schemas";
            return Err(Failure::new(problem).next_step(advice));
        }
        warn(problem);
        Ok(())
    }
}

impl SavedSchema {
    /// Ignores the layout of JSON, and white space between the words of Protobuf.
    fn is_equivalent(&self, other: &Self) -> bool {
        let json = |text: &str| serde_json::from_str::<Value>(text).ok();
        let is_same = |(own, other): (&String, &String)| match (json(own), json(other)) {
            (Some(own), Some(other)) => own == other,
            _ => own.split_whitespace().eq(other.split_whitespace()),
        };
        let dependencies = self.dependencies.iter().zip(&other.dependencies);
        self.format == other.format
            && self.dependencies.len() == other.dependencies.len()
            && dependencies.map(|(own, other)| (&own.1, &other.1)).all(is_same)
            && is_same((&self.text, &other.text))
    }
}
