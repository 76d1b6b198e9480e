//! `DescribeClientQuotas` and `AlterClientQuotas` (KIP-546).
//!
//! Quotas apply only to users. A client chooses its own client id, so a quota on it limits nothing.

use std::collections::BTreeMap;

use tidelog_kafka_wire::Float;
use tidelog_kafka_wire::messages::alter_client_quotas::{self as alter, EntryResult, OpData};
use tidelog_kafka_wire::messages::describe_client_quotas::{
    ComponentData, EntityData, EntryData, ValueData,
};
use tidelog_kafka_wire::messages::{
    AlterClientQuotasRequest, AlterClientQuotasResponse, DescribeClientQuotasRequest,
    DescribeClientQuotasResponse,
};
use tidelog_proto::v1::{ListQuotasRequest, Quota, SetQuotasRequest};

use super::TIMEOUT_MS_DEFAULT;
use super::failure::{Failure, fields};
use crate::Context;

const USER: &str = "user";

// The ways in which a filter matches an entity's name.
const MATCH_EXACT: i8 = 0;
const MATCH_DEFAULT: i8 = 1;
const MATCH_ANY: i8 = 2;

pub(crate) async fn describe_client_quotas(
    cx: &Context,
    request: DescribeClientQuotasRequest,
) -> DescribeClientQuotasResponse {
    let entries = describe(cx, request).await;
    let (error_code, error_message) = fields(&entries);
    DescribeClientQuotasResponse {
        error_code,
        error_message,
        entries: entries.ok(),
        ..Default::default()
    }
}

async fn describe(
    cx: &Context,
    request: DescribeClientQuotasRequest,
) -> Result<Vec<EntryData>, Failure> {
    let quotas = cx.session.list_quotas(ListQuotasRequest {}).await?.quotas;
    let filter = match &request.components[..] {
        [] if !request.strict => None,
        [only] if only.entity_type == USER => parse_match(only)?,
        // Every quota has exactly one entity, the user.
        _ => return Ok(Vec::new()),
    };
    let mut by_user: BTreeMap<String, Vec<_>> = BTreeMap::new();
    for Quota { user, key, value } in
        quotas.into_iter().filter(|it| filter.is_none_or(|user| it.user == user))
    {
        by_user
            .entry(user)
            .or_default()
            .push(ValueData { key, value: Float(value.unwrap_or_default() as f64) });
    }
    let entry = |(user, values): (String, _)| {
        let entity_name = Some(user).filter(|user| !user.is_empty());
        EntryData { entity: vec![EntityData { entity_type: USER.to_owned(), entity_name }], values }
    };
    Ok(by_user.into_iter().map(entry).collect())
}

/// The user that a filter selects: empty for the default, or `None` for all.
fn parse_match(component: &ComponentData) -> Result<Option<&str>, Failure> {
    match (component.match_type, component.match_name.as_deref()) {
        (MATCH_EXACT, Some(name)) if !name.is_empty() => Ok(Some(name)),
        (MATCH_DEFAULT, None) => Ok(Some("")),
        (MATCH_ANY, None) => Ok(None),
        _ => Err(Failure::invalid_request("the filter's match type does not fit its name")),
    }
}

pub(crate) async fn alter_client_quotas(
    cx: &Context,
    request: AlterClientQuotasRequest,
) -> AlterClientQuotasResponse {
    let (admin, mut entries) = (cx.session.admin(TIMEOUT_MS_DEFAULT), Vec::new());
    for entry in request.entries {
        let altered = async {
            admin.remaining_ms()?;
            let request = SetQuotasRequest {
                quotas: parse_entry(&entry)?,
                validate_only: request.validate_only,
            };
            Ok(cx.session.set_quotas(request).await?)
        };
        let (error_code, error_message) = fields(&altered.await);
        entries.push(EntryResult { error_code, error_message, entity: entry.entity });
    }
    AlterClientQuotasResponse { entries, ..Default::default() }
}

fn parse_entry(entry: &alter::EntryData) -> Result<Vec<Quota>, Failure> {
    let user = match &entry.entity[..] {
        [only] if only.entity_type == USER && only.entity_name.as_deref() != Some("") => {
            only.entity_name.as_deref().unwrap_or_default()
        }
        _ => {
            return Err(Failure::invalid_request(
                "a quota applies to one user, not to a client id or an IP address",
            ));
        }
    };
    let quota = |OpData { key, value: Float(value), remove }: &OpData| {
        if !remove && (value.fract() != 0.0 || *value < 1.0) {
            return Err(Failure::invalid_request(format!(
                "{key:.64} must be a whole number of at least 1"
            )));
        }
        // A longer name is invalid anyway, and must not be copied once per key.
        Ok(Quota {
            user: format!("{user:.1024}"),
            key: key.clone(),
            value: (!remove).then_some(*value as u64),
        })
    };
    entry.ops.iter().map(quota).collect()
}
