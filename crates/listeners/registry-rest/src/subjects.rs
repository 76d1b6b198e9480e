//! The handlers for subjects and their versions.

use serde_json::json;
use tidelog_registry::{Deleted, Problem, Registry, Version};

use crate::request::Request;
use crate::schemas::{formatted, prefix, version_json};
use crate::{Failure, Outcome, Reply};

pub(crate) async fn list(request: &Request) -> Outcome {
    let all = Registry::of(&request.session).list(prefix(request), request.deleted()).await?;
    let is_shown = |versions: &&[Version]| {
        !request.flag("deletedOnly") || versions.iter().all(|it| it.is_deleted)
    };
    let subjects = all.chunk_by(|a, b| a.subject == b.subject).filter(is_shown);
    Ok(Reply::Json(json!(request.page(subjects.map(|versions| &versions[0].subject)))))
}

pub(crate) async fn versions(request: &Request) -> Outcome {
    let versions =
        Registry::of(&request.session).versions(request.subject(), request.deleted()).await?;
    let shown = versions.iter().filter(|it| it.is_deleted || !request.flag("deletedOnly"));
    Ok(Reply::Json(json!(request.page(shown.map(|it| it.number)))))
}

pub(crate) async fn version(request: &Request) -> Outcome {
    reply(request, &find(request).await?).await
}

pub(crate) async fn text(request: &Request) -> Outcome {
    formatted(request, &find(request).await?).await.map(Reply::Text)
}

pub(crate) async fn referenced_by(request: &Request) -> Outcome {
    let ids = Registry::of(&request.session).referring_to(&find(request).await?)?;
    Ok(Reply::Json(json!(request.page(ids.iter().map(|id| id.0)))))
}

pub(crate) async fn look_up(request: &Request) -> Outcome {
    let (registry, (schema, _)) = (Registry::of(&request.session), request.schema()?);
    reply(request, &registry.look_up(request.subject(), &schema, request.deleted()).await?).await
}

pub(crate) async fn register(request: &Request) -> Outcome {
    let (registry, (schema, import)) = (Registry::of(&request.session), request.schema()?);
    reply(request, &registry.register(request.subject(), &schema, import).await?).await
}

pub(crate) async fn check(request: &Request) -> Outcome {
    let (registry, (schema, _)) = (Registry::of(&request.session), request.schema()?);
    let against = request.param("{version}").map(|_| request.version()).transpose()?;
    let reasons =
        registry.check(request.subject(), &schema, against.map(|it| it.unwrap_or(0))).await?;
    let mut json = json!({"is_compatible": reasons.is_empty()});
    if request.flag("verbose") {
        json["messages"] = json!(reasons);
    }
    Ok(Reply::Json(json))
}

pub(crate) async fn delete(request: &Request) -> Outcome {
    let versions = Registry::of(&request.session)
        .delete(request.subject(), None, request.flag("permanent"))
        .await?;
    Ok(Reply::Json(json!(versions)))
}

pub(crate) async fn delete_version(request: &Request) -> Outcome {
    let (registry, is_permanent) = (Registry::of(&request.session), request.flag("permanent"));
    let number = match request.version()? {
        Some(number) => number,
        // After the soft deletion, "latest" would be the version before the one that was meant.
        None if is_permanent => {
            return Err(Problem::VersionNotDeleted
                .because("a permanent deletion needs the version's number")
                .into());
        }
        None => registry.version(request.subject(), None, Deleted::Hidden).await?.number,
    };
    registry.delete(request.subject(), Some(number), is_permanent).await?;
    Ok(Reply::Json(json!(number)))
}

async fn find(request: &Request) -> Result<Version, Failure> {
    Ok(Registry::of(&request.session)
        .version(request.subject(), request.version()?, request.deleted())
        .await?)
}

async fn reply(request: &Request, version: &Version) -> Outcome {
    Ok(Reply::Json(version_json(version, formatted(request, version).await?)))
}
