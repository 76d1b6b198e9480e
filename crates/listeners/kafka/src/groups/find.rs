//! `FindCoordinator`.

use tidelog_kafka_wire::code;
use tidelog_kafka_wire::messages::find_coordinator::Coordinator;
use tidelog_kafka_wire::messages::{FindCoordinatorRequest, FindCoordinatorResponse};
use tidelog_listener::kafka_groups::CoordinatorKind;

use super::{distinct_ids, error_code, stored_id};
use crate::Context;

/// The `key_type` with which a `FindCoordinator` request asks for a group coordinator.
const GROUP: i8 = 0;
/// The `key_type` with which a `FindCoordinator` request asks for a transaction coordinator.
const TRANSACTION: i8 = 1;

pub(crate) async fn find_coordinator(
    cx: &Context,
    request: FindCoordinatorRequest,
) -> FindCoordinatorResponse {
    let keys =
        if cx.version >= 4 { distinct_ids(request.coordinator_keys) } else { vec![request.key] };
    let mut coordinators = match request.key_type {
        GROUP => find(cx, CoordinatorKind::Group, keys).await,
        TRANSACTION => find(cx, CoordinatorKind::Transaction, keys).await,
        _ => reject(
            keys,
            code::UNSUPPORTED_VERSION,
            "Tidelog has coordinators only for groups and transactions",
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

async fn find(cx: &Context, kind: CoordinatorKind, keys: Vec<String>) -> Vec<Coordinator> {
    let stored = |key: &String| match kind {
        CoordinatorKind::Group => stored_id(key).to_owned(),
        _ => key.clone(),
    };
    let found = cx.session.find_coordinators(kind, &Vec::from_iter(keys.iter().map(stored))).await;
    let coordinators = keys.into_iter().zip(found).map(|(key, found)| match found {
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
            // The feature level is too low. librdkafka, which uses versions below 4, would retry
            // forever on any code but this one.
            code::UNSUPPORTED_VERSION if kind == CoordinatorKind::Transaction && cx.version < 4 => {
                failed(key, code::TRANSACTIONAL_ID_AUTHORIZATION_FAILED, error.message)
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
