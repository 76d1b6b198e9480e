//! The handlers for the compatibility level and the mode, of a subject or of the whole registry.

use std::collections::BTreeMap;
use std::str::FromStr;

use serde_json::{Value, json};
use tidelog_registry::{Problem, Registry, Setting, has_no_rules};
use tidelog_types::schema::{Compatibility, RegistryMode, UnknownWord};

use crate::request::Request;
use crate::{Failure, Outcome, Reply};

pub(crate) async fn config(request: &Request) -> Outcome {
    let (own, level, _) =
        Registry::of(&request.session).settings(request.param("{subject}")).await?;
    if own.compatibility.is_none() && wants_own(request) {
        return Err(Problem::CompatibilityNotSet
            .because("the subject has no compatibility level of its own")
            .into());
    }
    Ok(Reply::Json(json!({"compatibilityLevel": level.name()})))
}

/// A body without a level leaves the level as it is.
pub(crate) async fn set_config(request: &Request) -> Outcome {
    let level: Compatibility = match member(request, &["compatibility", "compatibilityLevel"])? {
        Some(value) => {
            let level = parse(&value, Problem::InvalidCompatibility)?;
            configure(request, Setting::Compatibility(Some(level))).await?;
            level
        }
        None => {
            Registry::of(&request.session).settings_to_change(request.param("{subject}")).await?.1
        }
    };
    Ok(Reply::Json(json!({"compatibility": level.name()})))
}

/// Responds with the removed level.
pub(crate) async fn delete_config(request: &Request) -> Outcome {
    let (_, level, _) =
        Registry::of(&request.session).settings_to_change(request.param("{subject}")).await?;
    configure(request, Setting::Compatibility(None)).await?;
    Ok(Reply::Json(json!({"compatibilityLevel": level.name()})))
}

pub(crate) async fn mode(request: &Request) -> Outcome {
    let (own, _, mode) =
        Registry::of(&request.session).settings(request.param("{subject}")).await?;
    if own.mode.is_none() && wants_own(request) {
        return Err(Problem::ModeNotSet.because("the subject has no mode of its own").into());
    }
    Ok(Reply::Json(json!({"mode": mode.name()})))
}

pub(crate) async fn set_mode(request: &Request) -> Outcome {
    let value = member(request, &["mode"])?.unwrap_or_default();
    let mode: RegistryMode = parse(&value, Problem::InvalidMode)?;
    configure(request, Setting::Mode(Some(mode))).await?;
    Ok(Reply::Json(json!({"mode": mode.name()})))
}

/// Responds with the removed mode.
pub(crate) async fn delete_mode(request: &Request) -> Outcome {
    let (_, _, mode) =
        Registry::of(&request.session).settings_to_change(request.param("{subject}")).await?;
    configure(request, Setting::Mode(None)).await?;
    Ok(Reply::Json(json!({"mode": mode.name()})))
}

fn wants_own(request: &Request) -> bool {
    request.param("{subject}").is_some() && !request.flag("defaultToGlobal")
}

async fn configure(request: &Request, setting: Setting) -> Result<(), Failure> {
    Ok(Registry::of(&request.session)
        .configure(request.param("{subject}"), setting, request.flag("force"))
        .await?)
}

/// Returns the body's member with one of `names`. Refuses other settings that would have an effect.
fn member(request: &Request, names: &[&str]) -> Result<Option<Value>, Failure> {
    let mut members: BTreeMap<String, Value> = request.json()?;
    members.retain(|name, value| !has_no_effect(name, value));
    if let Some(other) = members.keys().find(|name| !names.contains(&name.as_str())) {
        let message = format!("Tidelog does not support the setting {:?}", format!("{other:.64}"));
        return Err(Problem::NotPermitted.because(message).into());
    }
    Ok(members.into_values().next())
}

/// Whether a setting of Confluent's registry asks for what Tidelog does anyway.
fn has_no_effect(name: &str, value: &Value) -> bool {
    match name {
        _ if value.is_null() => true,
        // Schemas are always normalized, and there are no rules to validate.
        "normalize" | "validateRules" => true,
        "validateFields" => value == false,
        "validateNewSchemas" => value == true,
        "compatibilityPolicy" => value == "STRICT",
        "alias" | "aliasForDeks" | "compatibilityGroup" => value == "",
        "defaultMetadata" | "overrideMetadata" | "defaultRuleSet" | "overrideRuleSet" => {
            has_no_rules(value)
        }
        _ => false,
    }
}

fn parse<T: FromStr<Err = UnknownWord>>(value: &Value, problem: Problem) -> Result<T, Failure> {
    let word = value.as_str().unwrap_or_default();
    word.parse().map_err(|err: UnknownWord| problem.because(err.to_string()).into())
}
