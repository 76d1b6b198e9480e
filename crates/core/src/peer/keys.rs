//! `KeyPeerService`: tells another broker whether a partition has misplaced keys.

use std::sync::Arc;

use tidelog_proto::v1::key_peer_service_server::KeyPeerService;
use tidelog_proto::v1::{SurveyKeysRequest, SurveyKeysResponse};
use tonic::{Request, Response, Status};

use crate::Core;
use crate::key_placement::survey_keys;

/// The service on the internal listener.
#[derive(Debug)]
pub(super) struct KeyPeer(pub(super) Arc<Core>);

#[tonic::async_trait]
impl KeyPeerService for KeyPeer {
    async fn survey_keys(
        &self,
        request: Request<SurveyKeysRequest>,
    ) -> Result<Response<SurveyKeysResponse>, Status> {
        Ok(Response::new(survey_keys(&self.0, request.get_ref()).await?))
    }
}
