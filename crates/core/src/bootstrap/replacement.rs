//! How a broker that has lost its disk returns under the same id.
//!
//! The broker has forgotten its votes and acks, so it must not resume its old identity. It asks the
//! controller for a new incarnation, and waits until an operator or the controller approves that:
//! see `controller::replacement`. It writes nothing meanwhile, so a disk that was only not mounted
//! can still return.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tidelog_proto::v1::RequestReplacementRequest;
use tidelog_types::{ErrorCode, Incarnation, NodeId};

use super::contacts::Responses;
use super::decision::Decision;
use crate::cluster::connections::Peers;
use crate::cluster::forward::ForwardError;
use crate::config::Config;
use crate::controller::replacement::REQUEST_TIMEOUT;
use crate::environment::Environment;
use crate::identity::Identity;

/// The timeout of a request, which allows for forwarding it to the controller.
const TIMEOUT: Duration = REQUEST_TIMEOUT.saturating_add(Duration::from_secs(1));

/// Makes one attempt to be admitted to `cluster`. Retries must pass the same `token`.
pub(super) async fn request(
    config: &Config,
    env: &Environment,
    responses: &Responses,
    cluster: &str,
    token: u128,
) -> Decision {
    let (me, data) = (config.broker(), config.data_dir.display());
    let is_member = |cluster_id: &Option<String>| cluster_id.as_deref() == Some(cluster);
    if responses.identities().any(|peer| peer.removed && is_member(&peer.cluster_id)) {
        return Decision::Refuse(format!("broker {me} was removed from cluster {cluster}"));
    }
    let request = RequestReplacementRequest {
        broker_id: me.0,
        token: Bytes::copy_from_slice(&token.to_be_bytes()),
        address: config.internal_address().to_string(),
        cluster_id: cluster.to_owned(),
        forward: true,
    };
    let peers = Peers::new(Arc::clone(&env.node.connector));
    let mut obstacle = "no other broker responds".to_owned();
    for (node, address) in responses.nodes(config) {
        match peers.call(&address, Some(node.broker), &request, TIMEOUT).await {
            Ok(response) if response.incarnation > 0 => {
                let node = NodeId { broker: me, incarnation: Incarnation(response.incarnation) };
                return Decision::Admitted(Identity::new(cluster.to_owned(), node, false));
            }
            Ok(response) => {
                obstacle = response.obstacle;
                break;
            }
            Err(ForwardError::Rejected(error))
                if error.error_code() == Ok(ErrorCode::ClusterAuthorizationFailed) =>
            {
                return Decision::Refuse(error.message);
            }
            Err(err) => {
                obstacle = format!("broker {} cannot ask the controller: {err}", node.broker)
            }
        }
    }
    Decision::Wait(format!(
        "its disk or a replacement. Data directory {data} is empty, but cluster {cluster} knows \
         broker {me}: its disk was wiped or is not mounted. Restore the disk and restart the \
         broker, or run `tidelog cluster replace {me}` ({obstacle})"
    ))
}
