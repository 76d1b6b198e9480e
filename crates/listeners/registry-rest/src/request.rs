//! The parameters and the body of an authenticated request.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tidelog_listener::Session;
use tidelog_listener::http1::without_bom;
use tidelog_proto::v1;
use tidelog_registry::{Deleted, Import, Problem, has_no_rules};
use tidelog_types::schema::SchemaId;

use crate::Failure;

pub(crate) struct Request {
    pub(crate) session: Session,
    pub(crate) params: BTreeMap<String, String>,
    pub(crate) body: Bytes,
}

/// The body of a request that submits a schema.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Submitted {
    schema: String,
    schema_type: Option<String>,
    references: Option<Vec<Reference>>,
    id: Option<i32>,
    version: Option<i32>,
    #[serde(default)]
    rule_set: Value,
    #[serde(default)]
    metadata: Value,
}

#[derive(Deserialize)]
struct Reference {
    name: String,
    subject: String,
    /// -1 is the latest.
    version: i32,
}

impl Request {
    pub(crate) fn param(&self, name: &str) -> Option<&str> {
        self.params.get(name).map(String::as_str)
    }

    pub(crate) fn flag(&self, name: &str) -> bool {
        self.param(name).is_some_and(|value| value.eq_ignore_ascii_case("true"))
    }

    pub(crate) fn subject(&self) -> &str {
        self.param("{subject}").unwrap_or_default()
    }

    pub(crate) fn deleted(&self) -> Deleted {
        if self.flag("deleted") || self.flag("deletedOnly") {
            Deleted::Included
        } else {
            Deleted::Hidden
        }
    }

    /// The version in the path, or `None` for the latest.
    pub(crate) fn version(&self) -> Result<Option<u32>, Failure> {
        match self.param("{version}").unwrap_or("latest") {
            "latest" | "-1" => Ok(None),
            text => text.parse().ok().and_then(positive).map(Some).ok_or_else(|| {
                let message = format!(
                    "version {:?} is neither \"latest\" nor a number from 1 to 2^31 - 1",
                    format!("{text:.64}")
                );
                Problem::InvalidVersion.because(message).into()
            }),
        }
    }

    /// Applies the parameters `offset` and `limit` to a list.
    pub(crate) fn page<T>(&self, items: impl IntoIterator<Item = T>) -> Vec<T> {
        let number = |name| self.param(name).and_then(|text| text.parse().ok());
        items
            .into_iter()
            .skip(number("offset").unwrap_or(0))
            .take(number("limit").unwrap_or(usize::MAX))
            .collect()
    }

    pub(crate) fn json<T: DeserializeOwned>(&self) -> Result<T, Failure> {
        serde_json::from_slice(without_bom(&self.body)).map_err(|err| {
            Failure::new(
                if err.is_data() { 422 } else { 400 },
                format!("invalid request body: {:.500}", err.to_string()),
            )
        })
    }

    /// The schema in the body.
    pub(crate) fn schema(&self) -> Result<(v1::Schema, Import), Failure> {
        let body: Submitted = self.json()?;
        if !has_no_rules(&body.rule_set) || !has_no_rules(&body.metadata) {
            // Dropping them silently could turn off a rule, such as the encryption of a field.
            return Err(Problem::NotPermitted
                .because("Tidelog does not support ruleSet or metadata: leave them empty")
                .into());
        }
        let reference = |Reference { name, subject, version }| v1::SchemaReference {
            name,
            subject,
            version: positive(version).unwrap_or(0),
        };
        let references = body.references.into_iter().flatten().map(reference).collect();
        let mut import = Import::default();
        (import.id, import.version) =
            (body.id.and_then(positive).map(SchemaId), body.version.and_then(positive));
        Ok((
            v1::Schema {
                format: body.schema_type.unwrap_or_default(),
                text: body.schema,
                references,
            },
            import,
        ))
    }
}

fn positive(number: i32) -> Option<u32> {
    u32::try_from(number).ok().filter(|number| *number > 0)
}
