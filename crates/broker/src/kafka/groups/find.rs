//! `FindCoordinator`.

use tidelog_kafka::code;
use tidelog_kafka::messages::find_coordinator::Coordinator;
use tidelog_kafka::messages::{FindCoordinatorRequest, FindCoordinatorResponse};

use super::{distinct, error_code};
use crate::kafka::Context;

/// The `key_type` with which a `FindCoordinator` request asks for a group coordinator.
const GROUP: i8 = 0;
/// The `key_type` with which a `FindCoordinator` request asks for a transaction coordinator.
const TRANSACTION: i8 = 1;

const NO_TRANSACTIONS: &str = "Tidelog does not support transactions: unset transactional.id";

pub(in crate::kafka) async fn find_coordinator(
    cx: &Context,
    request: FindCoordinatorRequest,
) -> FindCoordinatorResponse {
    let keys = if cx.version >= 4 { distinct(request.coordinator_keys) } else { vec![request.key] };
    let mut coordinators = match request.key_type {
        GROUP => find_groups(cx, keys).await,
        // Tidelog doesn't support transactions. Tell librdkafka so with an authorization error,
        // because it retries forever on any other code. It uses request versions below 4.
        TRANSACTION if cx.version < 4 => {
            reject(keys, code::TRANSACTIONAL_ID_AUTHORIZATION_FAILED, NO_TRANSACTIONS)
        }
        TRANSACTION => reject(keys, code::UNSUPPORTED_VERSION, NO_TRANSACTIONS),
        _ => reject(
            keys,
            code::UNSUPPORTED_VERSION,
            "Tidelog has coordinators only for consumer groups",
        ),
    };
    match coordinators.pop_if(|_| cx.version < 4) {
        Some(Coordinator { node_id, host, port, error_code, error_message, .. }) => {
            FindCoordinatorResponse {
                error_code,
                error_message,
                node_id,
                host,
                port,
                ..Default::default()
            }
        }
        None => FindCoordinatorResponse { coordinators, ..Default::default() },
    }
}

async fn find_groups(cx: &Context, groups: Vec<String>) -> Vec<Coordinator> {
    let found = cx.session.find_group_coordinators(&groups).await;
    let coordinators = groups.into_iter().zip(found).map(|(key, found)| match found {
        Ok(at) => Coordinator {
            key,
            node_id: at.broker.0 as i32,
            host: at.host,
            port: at.port.into(),
            ..Default::default()
        },
        Err(error) => match error_code(&error) {
            // `COORDINATOR_NOT_AVAILABLE` is the only transient error that clients expect from
            // `FindCoordinator`.
            code::NOT_COORDINATOR | code::COORDINATOR_LOAD_IN_PROGRESS => {
                failed(key, code::COORDINATOR_NOT_AVAILABLE, error.message)
            }
            code => failed(key, code, error.message),
        },
    });
    coordinators.collect()
}

fn reject(keys: Vec<String>, error_code: i16, message: &str) -> Vec<Coordinator> {
    keys.into_iter().map(|key| failed(key, error_code, message.to_owned())).collect()
}

fn failed(key: String, error_code: i16, message: String) -> Coordinator {
    let error_message = Some(message);
    Coordinator { key, node_id: -1, host: String::new(), port: -1, error_code, error_message }
}
