//! `ListConfigResources` (KIP-1142).

use tidelog_kafka_wire::code;
use tidelog_kafka_wire::messages::list_config_resources::ConfigResource;
use tidelog_kafka_wire::messages::{ListConfigResourcesRequest, ListConfigResourcesResponse};

use super::groups::GROUP;
use super::{BROKER, TOPIC};
use crate::Context;
use crate::admin::TIMEOUT_MS_DEFAULT;
use crate::admin::failure::Failure;

/// Kafka's resource types of which Tidelog has no resources.
const BROKER_LOGGER: i8 = 8;
const CLIENT_METRICS: i8 = 16;

const TYPES: [i8; 5] = [TOPIC, BROKER, BROKER_LOGGER, CLIENT_METRICS, GROUP];

pub(crate) async fn list_config_resources(
    cx: &Context,
    request: ListConfigResourcesRequest,
) -> ListConfigResourcesResponse {
    let types: &[i8] = match request.resource_types.as_slice() {
        _ if cx.version == 0 => &[CLIENT_METRICS],
        [] => &TYPES,
        types => types,
    };
    let mut response = ListConfigResourcesResponse::default();
    match list(cx, types).await {
        Ok(resources) => response.config_resources = resources,
        Err(failure) => response.error_code = failure.code,
    }
    response
}

async fn list(cx: &Context, types: &[i8]) -> Result<Vec<ConfigResource>, Failure> {
    let found = cx.session.admin(TIMEOUT_MS_DEFAULT).view().await?.config_resources()?;
    if let Some(unknown) = types.iter().find(|requested| !TYPES.contains(requested)) {
        let message = format!("resource type {unknown} is not supported");
        return Err(Failure::new(code::UNSUPPORTED_VERSION, message));
    }
    let brokers = found.brokers.iter().map(|id| id.0.to_string()).collect();
    let mut resources = Vec::new();
    for (kind, names) in [(TOPIC, found.topics), (BROKER, brokers), (GROUP, found.groups)] {
        if types.contains(&kind) {
            resources.extend(names.into_iter().map(|name| resource(kind, name)));
        }
    }
    Ok(resources)
}

fn resource(kind: i8, name: String) -> ConfigResource {
    let mut resource = ConfigResource::default();
    (resource.resource_type, resource.resource_name) = (kind, name);
    resource
}
