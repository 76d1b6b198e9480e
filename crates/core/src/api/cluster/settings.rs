//! Shows this broker's configuration and changes its log level.

use tidelog_proto::v1::{
    DescribeConfigurationRequest, DescribeConfigurationResponse, SetLogLevelRequest,
    SetLogLevelResponse,
};
use tidelog_types::ErrorCode;
use tracing::info;

use crate::auth::{Operation, Resource};
use crate::{Error, Session, Settings, invalid, limits};

impl Session {
    pub(crate) async fn handle_describe_configuration(
        &self,
        _: DescribeConfigurationRequest,
    ) -> Result<DescribeConfigurationResponse, Error> {
        self.authorize(Operation::Describe, Resource::Cluster)?;
        let settings = Settings {
            config: self.core.config.clone(),
            kafka: self.core.kafka.clone(),
            tls: self.core.tls_config.clone(),
        };
        let (broker_id, toml) = (settings.broker().0, settings.print());
        Ok(DescribeConfigurationResponse { broker_id, toml })
    }

    pub(crate) async fn handle_set_log_level(
        &self,
        request: SetLogLevelRequest,
    ) -> Result<SetLogLevelResponse, Error> {
        let filter = &request.filter;
        self.authorize(Operation::Alter, Resource::Cluster)?;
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
