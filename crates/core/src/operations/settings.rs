//! Shows this broker's configuration and changes its log level.

use std::time::UNIX_EPOCH;

use tidelog_proto::v1::{
    DescribeConfigurationRequest, DescribeConfigurationResponse, ListenerTls, SetLogLevelRequest,
    SetLogLevelResponse,
};
use tidelog_types::ErrorCode;
use tracing::info;

use crate::auth::{Operation, Resource};
use crate::config::{self, ClientAuth, TlsMode};
use crate::{Endpoint, Error, ListenerId, Session, invalid, limits};

impl Session {
    pub(crate) async fn handle_describe_configuration(
        &self,
        _: DescribeConfigurationRequest,
    ) -> Result<DescribeConfigurationResponse, Error> {
        self.authorize(Operation::DescribeConfigs, Resource::Cluster)?;
        let mut settings = self.core.config.clone();
        settings.security.admin_token_sha256.clear();
        let (broker_id, toml) = (settings.broker().0, settings.print());
        let tls = settings.tls_of_listeners().map(|(id, config)| self.describe_tls(&id, config));
        Ok(DescribeConfigurationResponse { broker_id, toml, tls: tls.collect() })
    }

    fn describe_tls(&self, id: &ListenerId, config: &config::ListenerTls) -> ListenerTls {
        let listener = self.core.tls.listeners().find(|listener| listener.id() == id);
        let client_auth = match (config.mode, id.endpoint) {
            (TlsMode::Off, _) => ClientAuth::None,
            (_, Endpoint::Internal) => ClientAuth::Required,
            _ => config.client_auth,
        };
        let expires =
            listener.and_then(|it| it.chain().not_after().duration_since(UNIX_EPOCH).ok());
        ListenerTls {
            listener: id.to_string(),
            mode: config.mode.word().to_owned(),
            client_auth: client_auth.word().to_owned(),
            expires_ms: expires.map(|since| since.as_millis() as u64),
            plaintext_connections: listener.map(|it| it.plaintext_connections.value()),
            reload_problem: listener.and_then(|it| it.problem()).unwrap_or_default(),
        }
    }

    pub(crate) async fn handle_set_log_level(
        &self,
        request: SetLogLevelRequest,
    ) -> Result<SetLogLevelResponse, Error> {
        let filter = &request.filter;
        self.authorize(Operation::AlterConfigs, Resource::Cluster)?;
        if filter.len() > limits::LOG_FILTER_BYTES_MAX {
            let max = limits::LOG_FILTER_BYTES_MAX;
            return Err(invalid(format!(
                "log filter has {} bytes, at most {max} are allowed",
                filter.len()
            )));
        }
        let Some(log) = &self.core.env.log_filter else {
            let message = "this broker's log level cannot be changed while it runs";
            return Err(Error::new(ErrorCode::Unsupported, message));
        };
        let previous_filter = log.set(filter).map_err(invalid)?;
        info!(filter, "changed the log level");
        Ok(SetLogLevelResponse { previous_filter })
    }
}
