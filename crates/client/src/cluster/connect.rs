//! The first contact with a cluster.

use std::time::Duration;

use tidelog_proto::v1::DescribeClusterResponse;
use tidelog_types::ErrorCode;
use tokio::time::{Instant, sleep, timeout_at};

use super::{Cluster, describe};
use crate::Error;

/// The retry backoff while brokers are down or starting, or the cluster is bootstrapping.
const CONNECT_PAUSE: Duration = Duration::from_millis(100);
/// The longest round of attempts, so that an unresponsive address does not hold up the others.
const ROUND_MAX: Duration = Duration::from_secs(10);

impl Cluster {
    /// Fetches the initial metadata, and binds the client to the cluster that has sent it.
    pub(crate) async fn connect(&self) -> Result<(), Error> {
        let found = match self.describe_formed().await? {
            Some(described) => described,
            None => self.describe_bootstrap().await.unwrap_or_default(),
        };
        match &self.config.cluster_id {
            Some(expected) if *expected != found.cluster_id => {
                Err(Error::OtherCluster { expected: expected.clone(), found: found.cluster_id })
            }
            _ => {
                self.binding.bind(&found.cluster_id);
                self.metadata.update_brokers(&found.brokers);
                Ok(())
            }
        }
    }

    /// Describes the cluster, with retries until the connect timeout. Returns `None` if every address
    /// leads to a cluster other than the pinned one.
    async fn describe_formed(&self) -> Result<Option<DescribeClusterResponse>, Error> {
        let deadline = Instant::now() + self.config.connect_timeout;
        let mut best: Option<Error> = None;
        loop {
            let round = async {
                self.wait_for_token(deadline).await?;
                let left = deadline.saturating_duration_since(Instant::now());
                self.request_any(left.min(ROUND_MAX), describe).await
            };
            let error = match round.await {
                Ok(described) => return Ok(Some(described)),
                Err(Error::Unreachable { tried }) if tried.iter().all(|it| it.is_other_cluster) => {
                    return Ok(None);
                }
                Err(error) => not_formed(error),
            };
            let is_unreachable = matches!(error, Error::Unreachable { .. });
            let may_pass = match error {
                Error::Unreachable { .. } => {
                    self.config.retries_connect && error.connect_failure().is_none()
                }
                // The source of the tokens may be starting as well.
                Error::Credentials { .. } => self.config.retries_connect,
                _ => error.is_retriable(),
            };
            let is_late = Instant::now() + CONNECT_PAUSE >= deadline;
            // The last attempt may have failed only because the deadline expired. An earlier error
            // then says more about the cause.
            let error =
                best.take().filter(|_| is_unreachable && (is_late || !may_pass)).unwrap_or(error);
            if !may_pass || is_late {
                return Err(error);
            }
            best = Some(error);
            sleep(CONNECT_PAUSE).await;
        }
    }

    /// Keeps a token source that hangs from looking like a broker that does.
    async fn wait_for_token(&self, deadline: Instant) -> Result<(), Error> {
        let Some(authorization) = &self.authorization else { return Ok(()) };
        let reason = "no token has arrived within the connect timeout".to_owned();
        let header = timeout_at(deadline, authorization.header()).await;
        header.map_err(|_| Error::Credentials { reason })?.map(drop)
    }

    /// Describes the cluster through the first broker that responds, and caches the broker list.
    pub(crate) async fn describe(
        &self,
        within: Duration,
    ) -> Result<DescribeClusterResponse, Error> {
        let described = self.request_any(within, describe).await.map_err(not_formed)?;
        if described.cluster_id == self.id() {
            self.metadata.update_brokers(&described.brokers);
        }
        Ok(described)
    }
}

/// Converts a `CLUSTER_NOT_FORMED` rejection to [`Error::NotFormed`].
fn not_formed(error: Error) -> Error {
    match error {
        Error::Refused(rejection) if rejection.code == Some(ErrorCode::ClusterNotFormed) => {
            Error::NotFormed { reason: rejection.message }
        }
        error => error,
    }
}
