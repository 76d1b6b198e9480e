//! The handlers for the compatibility level and the mode, of a subject or of the whole registry.

use std::collections::BTreeMap;
use std::str::FromStr;

use serde_json::{Value, json};
use tidelog_core::schemas::{Problem, Setting};
use tidelog_types::schema::{Compatibility, RegistryMode, UnknownWord};

use super::request::Request;
use super::{Failure, Outcome, Reply};

pub(super) async fn config(request: &Request) -> Outcome {
    let (own, level, _) = request.session.schemas().settings(request.param("{subject}")).await?;
    if own.compatibility.is_none() && wants_own(request) {
        return Err(Problem::CompatibilityNotSet
            .because("the subject has no compatibility level of its own")
            .into());
    }
    Ok(Reply::Json(json!({"compatibilityLevel": level.name()})))
}

pub(super) async fn set_config(request: &Request) -> Outcome {
    let level: Compatibility =
        word(request, &["compatibility", "compatibilityLevel"], Problem::InvalidCompatibility)?;
    configure(request, Setting::Compatibility(Some(level))).await?;
    Ok(Reply::Json(json!({"compatibility": level.name()})))
}

/// Responds with the removed level.
pub(super) async fn delete_config(request: &Request) -> Outcome {
    let (_, level, _) =
        request.session.schemas().settings_to_change(request.param("{subject}")).await?;
    configure(request, Setting::Compatibility(None)).await?;
    Ok(Reply::Json(json!({"compatibilityLevel": level.name()})))
}

pub(super) async fn mode(request: &Request) -> Outcome {
    let (own, _, mode) = request.session.schemas().settings(request.param("{subject}")).await?;
    if own.mode.is_none() && wants_own(request) {
        return Err(Problem::ModeNotSet.because("the subject has no mode of its own").into());
    }
    Ok(Reply::Json(json!({"mode": mode.name()})))
}

pub(super) async fn set_mode(request: &Request) -> Outcome {
    let mode: RegistryMode = word(request, &["mode"], Problem::InvalidMode)?;
    configure(request, Setting::Mode(Some(mode))).await?;
    Ok(Reply::Json(json!({"mode": mode.name()})))
}

/// Responds with the removed mode.
pub(super) async fn delete_mode(request: &Request) -> Outcome {
    let (_, _, mode) =
        request.session.schemas().settings_to_change(request.param("{subject}")).await?;
    configure(request, Setting::Mode(None)).await?;
    Ok(Reply::Json(json!({"mode": mode.name()})))
}

fn wants_own(request: &Request) -> bool {
    request.param("{subject}").is_some() && !request.flag("defaultToGlobal")
}

async fn configure(request: &Request, setting: Setting) -> Result<(), Failure> {
    Ok(request
        .session
        .schemas()
        .configure(request.param("{subject}"), setting, request.flag("force"))
        .await?)
}

/// Parses the body's member with one of `names`. Refuses other settings, except `normalize`, which is
/// always on.
fn word<T: FromStr<Err = UnknownWord>>(
    request: &Request,
    names: &[&str],
    problem: Problem,
) -> Result<T, Failure> {
    let mut members: BTreeMap<String, Value> = request.json()?;
    members.retain(|name, value| !value.is_null() && name != "normalize");
    if let Some(other) = members.keys().find(|name| !names.contains(&name.as_str())) {
        let message = format!("Tidelog does not support the setting {:?}", format!("{other:.64}"));
        return Err(Problem::NotPermitted.because(message).into());
    }
    let word = members.values().find_map(Value::as_str).unwrap_or_default();
    word.parse().map_err(|err: UnknownWord| problem.because(err.to_string()).into())
}
