//! Encodes JSON keys and values with registered schemas.

use bytes::Bytes;
use clap::Args;
use tidelog_client::Client;
use tidelog_client::schemas::SchemaId;
use tidelog_schema::{Dependency, Encoder};
use tidelog_terminal::Failure;
use tidelog_terminal::record::Content;
use tidelog_terminal::schemas::split_version;
use tidelog_types::TopicName;

#[derive(Args, Debug)]
pub(super) struct SchemaArgs {
    /// Encode each value, which is JSON, with a registered schema: --schema takes the latest of
    /// TOPIC-value, and --schema=SUBJECT:VERSION any other
    #[arg(long, value_name = "SUBJECT", require_equals = true)]
    schema: Option<Option<String>>,
    /// The same for each key, with TOPIC-key
    #[arg(long, value_name = "SUBJECT", require_equals = true)]
    key_schema: Option<Option<String>>,
    /// The Protobuf message of the values [default: the schema's first]
    #[arg(long, value_name = "NAME", requires = "schema")]
    message: Option<String>,
}

/// The encoders of keys and of values.
#[derive(Debug)]
pub(super) struct Encoders {
    key: Option<(SchemaId, Encoder)>,
    value: Option<(SchemaId, Encoder)>,
}

impl Encoders {
    pub(super) async fn fetch(
        client: &Client,
        topic: &TopicName,
        args: &SchemaArgs,
    ) -> Result<Self, Failure> {
        let subject = |given: &Option<Option<String>>, part| {
            Some(given.clone()?.unwrap_or_else(|| format!("{topic}-{part}")))
        };
        Ok(Self {
            key: fetch(client, subject(&args.key_schema, "key"), None).await?,
            value: fetch(client, subject(&args.schema, "value"), args.message.as_deref()).await?,
        })
    }

    /// Replaces the JSON. A null key and a tombstone stay null.
    pub(super) fn encode(&self, content: &mut Content) -> Result<(), String> {
        for (part, encoder, bytes) in
            [("key", &self.key, &mut content.key), ("value", &self.value, &mut content.value)]
        {
            if let (Some((id, encoder)), Some(bytes)) = (encoder, bytes) {
                let payload = encoder
                    .encode(bytes)
                    .map_err(|err| format!("the {part} does not match schema {id}: {err}"))?;
                *bytes = Bytes::from(id.prefix(&payload));
            }
        }
        Ok(())
    }
}

async fn fetch(
    client: &Client,
    subject: Option<String>,
    message: Option<&str>,
) -> Result<Option<(SchemaId, Encoder)>, Failure> {
    let Some((subject, version)) = subject.as_deref().map(split_version) else { return Ok(None) };
    let found = client.schemas().version(subject, version).await?;
    let dependencies =
        Vec::from_iter(found.dependencies.iter().map(|(name, text)| Dependency::new(name, text)));
    let encoder = Encoder::new(found.schema.format, &found.schema.text, &dependencies, message)
        .map_err(|err| Failure::because(format!("cannot use subject {subject}"), &err))?;
    Ok(Some((found.id, encoder)))
}
