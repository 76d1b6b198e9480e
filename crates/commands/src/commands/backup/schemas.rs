//! Records what the schema ids in a backup mean, and checks that they mean the same where it is
//! imported. Consumers would otherwise decode the records with another schema.

use std::collections::BTreeSet;

use serde_json::Value;
use tidelog_client::schemas::{Registered, SchemaId};
use tidelog_client::{Client, ErrorCode};

use super::format::SavedSchema;
use super::import::Import;
use crate::terminal::record::Content;
use crate::terminal::{Failure, Globals, chain, warn};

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

    /// Leaves out the ids that the registry does not have, and warns if it cannot be read.
    pub(super) async fn look_up(
        self,
        globals: &Globals,
        client: &Client,
    ) -> Result<Vec<SavedSchema>, Failure> {
        let mut saved = Vec::new();
        let mut refusal = None;
        for id in self.0 {
            match look_up(client, id).await? {
                Lookup::Found(schema) => saved.push(schema),
                Lookup::Absent => {}
                Lookup::Refused(reason) => refusal = Some(reason),
            }
        }
        if let Some(reason) = refusal {
            warn(globals.color(), &format!("the backup may lack the records' schemas: {reason}"));
        }
        Ok(saved)
    }
}

/// The registry's response to a schema id.
enum Lookup {
    Found(SavedSchema),
    Absent,
    /// The id may exist, but the registry does not say, for this reason.
    Refused(String),
}

async fn look_up(client: &Client, id: SchemaId) -> Result<Lookup, Failure> {
    match client.schemas().by_id(id).await {
        Ok(Registered { schema, dependencies, .. }) => {
            let format = schema.format.to_string();
            Ok(Lookup::Found(SavedSchema { id: id.0, format, text: schema.text, dependencies }))
        }
        Err(error) if error.is_retriable() => Err(error.into()),
        Err(error) if error.code() == Some(ErrorCode::ResourceNotFound) => Ok(Lookup::Absent),
        Err(error) => Ok(Lookup::Refused(chain(&error))),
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
        let mut missing = Vec::new();
        let mut different = Vec::new();
        let mut refusal = None;
        for saved in &self.contents.end.schemas {
            match look_up(self.client, SchemaId(saved.id)).await? {
                Lookup::Found(found) if found.is_equivalent(saved) => {}
                Lookup::Found(_) => different.push(saved.id.to_string()),
                Lookup::Absent => missing.push(saved.id.to_string()),
                Lookup::Refused(reason) => refusal = Some(reason),
            }
        }
        if !missing.is_empty() {
            let ids = missing.join(", ");
            warn(format!(
                "the registry lacks schema ids that the records have ({ids}): import them"
            ));
        }
        let (problem, remedy) = match refusal {
            _ if !different.is_empty() => {
                let ids = different.join(", ");
                let problem = "schema ids in the records mean other schemas in this cluster";
                (format!("{problem} ({ids})"), "restore the registry first")
            }
            Some(reason) => (
                format!("cannot check the schema ids in the records: {reason}"),
                "get access to the registry",
            ),
            None => return Ok(()),
        };
        if validates && !self.args.ignore_schemas {
            let advice = format!("nothing was written: {remedy}, or pass --ignore-schemas");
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
