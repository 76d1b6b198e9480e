//! The handlers that find schemas by id, and the JSON form of a schema.

use serde_json::{Value, json};
use tidelog_registry::{Deleted, Problem, Registry, Schema, Version};
use tidelog_types::TopicId;
use tidelog_types::schema::{SchemaFormat, SchemaId};

use crate::request::Request;
use crate::{Failure, Outcome, Reply};

/// The most bytes of schema text in one list.
const LIST_BYTES_MAX: usize = 16 << 20;

pub(crate) async fn root(_: &Request) -> Outcome {
    Ok(Reply::Json(json!({})))
}

pub(crate) async fn types(_: &Request) -> Outcome {
    Ok(Reply::Json(SchemaFormat::ALL.iter().map(|format| format.name()).collect()))
}

/// Only the default context exists.
pub(crate) async fn contexts(_: &Request) -> Outcome {
    Ok(Reply::Json(json!(["."])))
}

pub(crate) async fn list(request: &Request) -> Outcome {
    let all = Registry::of(&request.session).list(prefix(request), request.deleted()).await?;
    let latest_only = request.flag("latestOnly");
    let subjects = all.chunk_by(|a, b| a.subject == b.subject);
    let page =
        request.page(subjects.flat_map(|it| &it[if latest_only { it.len() - 1 } else { 0 }..]));
    if page.iter().map(|it| it.schema.text.len() + 256).sum::<usize>() > LIST_BYTES_MAX {
        return Err(Failure::new(
            422,
            format!("the schemas have more than {LIST_BYTES_MAX} bytes: use offset and limit"),
        ));
    }
    Ok(Reply::Json(page.into_iter().map(|it| version_json(it, it.schema.text.clone())).collect()))
}

pub(crate) async fn get(request: &Request) -> Outcome {
    let version = uses(request).await?.swap_remove(0);
    Ok(Reply::Json(schema_json(&version, formatted(request, &version).await?)))
}

pub(crate) async fn text(request: &Request) -> Outcome {
    formatted(request, &uses(request).await?[0]).await.map(Reply::Text)
}

pub(crate) async fn subjects(request: &Request) -> Outcome {
    let mut subjects = Vec::from_iter(shown_uses(request).await?.map(|it| it.subject));
    subjects.dedup();
    Ok(Reply::Json(json!(request.page(subjects))))
}

pub(crate) async fn versions(request: &Request) -> Outcome {
    let versions =
        shown_uses(request).await?.map(|it| json!({"subject": it.subject, "version": it.number}));
    Ok(Reply::Json(json!(request.page(versions))))
}

async fn shown_uses(request: &Request) -> Result<impl Iterator<Item = Version>, Failure> {
    let (registry, deleted) = (Registry::of(&request.session), request.deleted());
    // Unlike the schema itself, its uses can change.
    registry.catch_up().await;
    Ok(uses(request)
        .await?
        .into_iter()
        .filter(move |it| deleted == Deleted::Included || !it.is_deleted))
}

/// The versions that have the schema whose id or GUID is in the path.
async fn uses(request: &Request) -> Result<Vec<Version>, Failure> {
    let (registry, missing) = (Registry::of(&request.session), || {
        Problem::SchemaNotFound.because("the schema's id is malformed")
    });
    Ok(match request.param("{guid}") {
        Some(guid) => {
            registry.uses_of_guid(guid.parse::<TopicId>().map_err(|_| missing())?.0).await?
        }
        None => {
            let id = request.param("{id}").and_then(|id| id.parse().ok()).ok_or_else(missing)?;
            registry.uses(SchemaId(id)).await?
        }
    })
}

/// The parameter `subjectPrefix`. `:*:` stands for all contexts.
pub(crate) fn prefix(request: &Request) -> &str {
    request.param("subjectPrefix").unwrap_or_default().trim_start_matches(":*:")
}

/// A schema's text, or the descriptor of a Protobuf schema if the request asks for that.
pub(crate) async fn formatted(request: &Request, version: &Version) -> Result<String, Failure> {
    if request.param("format") != Some("serialized")
        || version.schema.format != SchemaFormat::Protobuf
    {
        return Ok(version.schema.text.clone());
    }
    Ok(Registry::of(&request.session).with_parsed(&version.schema, Schema::serialized).await?)
}

pub(crate) fn version_json(version: &Version, text: String) -> Value {
    let mut json = schema_json(version, text);
    (json["subject"], json["version"], json["id"]) =
        (json!(version.subject), json!(version.number), json!(version.id.0));
    json
}

fn schema_json(Version { schema, .. }: &Version, text: String) -> Value {
    // A GUID is written as a UUID, as a topic's id is.
    let guid = TopicId(schema.guid).to_string();
    let mut json = json!({"guid": guid, "schemaType": schema.format.name(), "schema": text});
    if !schema.references.is_empty() {
        let references = schema.references.iter();
        json["references"] = references
            .map(|it| json!({"name": it.name, "subject": it.subject, "version": it.version}))
            .collect();
    }
    json
}
