//! The error type shared by all parts of the client.

use std::error::Error as _;
use std::path::PathBuf;
use std::time::Duration;

use thiserror::Error;
use tidelog_proto::v1;
use tidelog_types::{ErrorCode, InvalidTopicName, Kind, PartitionId, TopicName, TopicPartition};
use tonic::Status;

/// A failed client request. The producer, consumer and reader wrap it in their own error types.
#[derive(Clone, Debug, Error)]
#[non_exhaustive]
pub enum Error {
    /// None of the known brokers responded.
    #[error("no broker responded: {}", listed(.tried))]
    Unreachable {
        /// The failed attempts, in the order in which they failed.
        tried: Vec<Attempt>,
    },
    /// The client could not connect to a broker, or the connection broke.
    #[error("{} is unavailable: {reason}", broker(.address))]
    Unavailable {
        /// The broker's address, or `any` if the request was not for a particular broker.
        address: String,
        /// The underlying failure, such as "connection refused".
        reason: String,
    },
    /// A certificate or key file cannot be used.
    #[error("{}: {reason}", .path.display())]
    Certificate {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        reason: String,
    },
    /// The token or password is malformed, or the token file cannot be read.
    #[error("cannot use the credentials: {reason}")]
    #[non_exhaustive]
    Credentials {
        /// What is wrong. It never contains the secret.
        reason: String,
    },
    /// The client has a token or password to send, but no TLS, and the broker is not on loopback.
    #[error(
        "refusing to send a token or password to {address} in plaintext: enable TLS, or use a \
         loopback address"
    )]
    #[non_exhaustive]
    CredentialsNeedTls {
        /// The broker's address.
        address: String,
    },
    /// A broker did not respond in time.
    #[error("{} did not respond within {} ms", broker(.address), .after.as_millis())]
    TimedOut {
        /// The broker's address, or `any` if the request was not for a particular broker.
        address: String,
        /// How long the client waited.
        after: Duration,
    },
    /// A broker rejected the request.
    #[error(transparent)]
    Refused(Box<BrokerError>),
    /// The topic does not exist.
    #[error("topic {topic} does not exist")]
    UnknownTopic {
        /// The topic's name.
        topic: TopicName,
    },
    /// The topic was deleted, and a different topic now has its name. A producer writes its next
    /// record to the new topic. A reader must be built again.
    #[error("topic {topic} was deleted and re-created while it was in use")]
    TopicRecreated {
        /// The topic's name.
        topic: TopicName,
    },
    /// The topic exists, but the partition does not.
    #[error(
        "partition {partition} of topic {topic} does not exist (partition count: {partitions})"
    )]
    UnknownPartition {
        /// The topic.
        topic: TopicName,
        /// The requested partition.
        partition: PartitionId,
        /// The topic's partition count.
        partitions: u32,
    },
    /// The partition is not assigned to this consumer.
    #[error("{partition} is not assigned to this consumer")]
    NotAssigned {
        /// The partition.
        partition: TopicPartition,
    },
    /// A topic name is invalid.
    #[error(transparent)]
    InvalidTopic(#[from] InvalidTopicName),
    /// A setting has an unknown key or an invalid value.
    #[error("{key}={value:?}: {reason}")]
    Setting {
        /// The key.
        key: String,
        /// The value.
        value: String,
        /// Why the setting is invalid.
        reason: String,
    },
    /// The brokers belong to a different cluster than [`crate::ClientBuilder::cluster`] requires.
    #[error("connected to cluster {found}, expected {expected}")]
    OtherCluster {
        /// The configured cluster id.
        expected: String,
        /// The cluster id that the brokers reported.
        found: String,
    },
    /// The cluster has not finished bootstrapping.
    #[error("the cluster has not formed: {reason}")]
    NotFormed {
        /// What the broker is waiting for.
        reason: String,
    },
    /// A broker's response violates the protocol.
    #[error("{} sent an invalid response: {reason}", broker(.address))]
    Protocol {
        /// The broker's address, or `any` if the request was not for a particular broker.
        address: String,
        /// Why the response is invalid.
        reason: String,
    },
    /// An address leads to a broker of another cluster, which has refused the call.
    #[error("{address} leads to another cluster{}", wrong_address_hint(*.is_bootstrap))]
    #[non_exhaustive]
    WrongAddress {
        /// The address.
        address: String,
        /// Whether the application has given the address. Otherwise, a broker advertises it.
        is_bootstrap: bool,
    },
    /// A background task has panicked, or its runtime was shut down.
    #[error(
        "the runtime was shut down before `close` was called, or a background task has panicked"
    )]
    TaskEnded,
}

impl Error {
    /// Returns the error's category, which tells the caller how to react.
    #[must_use]
    pub fn kind(&self) -> Kind {
        match self {
            Self::Unreachable { .. }
            | Self::Unavailable { .. }
            | Self::TimedOut { .. }
            | Self::WrongAddress { .. }
            | Self::NotFormed { .. } => Kind::Retry,
            Self::Refused(rejection) => rejection.kind(),
            Self::UnknownTopic { .. }
            | Self::TopicRecreated { .. }
            | Self::UnknownPartition { .. }
            | Self::NotAssigned { .. }
            | Self::InvalidTopic(_)
            | Self::Setting { .. }
            | Self::Certificate { .. }
            | Self::Credentials { .. }
            | Self::CredentialsNeedTls { .. }
            | Self::OtherCluster { .. } => Kind::Invalid,
            Self::Protocol { .. } | Self::TaskEnded => Kind::Fatal,
        }
    }

    /// Returns whether a retry may succeed.
    #[must_use]
    pub fn is_retriable(&self) -> bool {
        matches!(self.kind(), Kind::Retry | Kind::Redirect)
    }

    /// Returns whether the producer, consumer or reader that got this error is now unusable.
    #[must_use]
    pub fn is_fatal(&self) -> bool {
        self.kind() == Kind::Fatal
    }

    /// Returns whether the request may have taken effect despite the error, or may still do so.
    /// That is the case if no response arrived, or if the broker reported an unknown outcome.
    #[must_use]
    pub fn maybe_written(&self) -> bool {
        match self {
            Self::Unreachable { .. } | Self::Unavailable { .. } | Self::TimedOut { .. } => true,
            Self::Refused(rejection) => rejection.maybe_written,
            _ => false,
        }
    }

    /// Returns the broker's error code, if there is one and this client version knows it.
    #[must_use]
    pub fn code(&self) -> Option<ErrorCode> {
        match self {
            Self::Refused(rejection) => rejection.code,
            Self::UnknownTopic { .. }
            | Self::TopicRecreated { .. }
            | Self::UnknownPartition { .. } => Some(ErrorCode::UnknownTopicOrPartition),
            Self::NotFormed { .. } => Some(ErrorCode::ClusterNotFormed),
            _ => None,
        }
    }

    /// Returns whether the client's credentials or permissions don't allow the request. A retry
    /// cannot succeed until an administrator acts.
    #[must_use]
    pub fn is_access_denied(&self) -> bool {
        matches!(self, Self::Credentials { .. } | Self::CredentialsNeedTls { .. })
            || matches!(
                self.code(),
                Some(
                    ErrorCode::Unauthenticated
                        | ErrorCode::TopicAuthorizationFailed
                        | ErrorCode::TransactionalIdAuthorizationFailed
                        | ErrorCode::GroupAuthorizationFailed
                        | ErrorCode::ClusterAuthorizationFailed
                )
            )
    }

    /// Returns whether the call has not reached a broker of the client's cluster.
    pub(crate) const fn is_unreachable(&self) -> bool {
        matches!(self, Self::Unavailable { .. } | Self::TimedOut { .. } | Self::WrongAddress { .. })
    }

    /// Returns whether a healthy broker asked the client to send the request again.
    pub(crate) fn is_deferral(&self) -> bool {
        matches!(self.code(), Some(ErrorCode::QuotaExceeded | ErrorCode::ReauthenticationRequired))
    }

    /// Returns how long the broker asked the client to wait before a retry, or zero.
    pub(crate) fn retry_after(&self) -> Duration {
        match self {
            Self::Refused(rejection) => rejection.retry_after.unwrap_or_default(),
            _ => Duration::ZERO,
        }
    }

    /// Converts the gRPC status of a failed call or stream.
    pub(crate) fn from_status(address: &str, status: &Status) -> Self {
        // The call may have failed in the client, before it was sent.
        if let Some(error) = status.source().and_then(|source| source.downcast_ref::<Self>()) {
            return error.clone();
        }
        match v1::Error::from_status(status) {
            Some(error) => BrokerError::new(address, error).into(),
            None => Self::unavailable(address, reason(status)),
        }
    }

    pub(crate) fn unavailable(address: &str, reason: impl Into<String>) -> Self {
        Self::Unavailable { address: address.to_owned(), reason: reason.into() }
    }

    pub(crate) fn protocol(address: &str, reason: impl Into<String>) -> Self {
        Self::Protocol { address: address.to_owned(), reason: reason.into() }
    }
}

impl From<BrokerError> for Error {
    fn from(rejection: BrokerError) -> Self {
        Self::Refused(Box::new(rejection))
    }
}

/// A failed attempt to reach a broker.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Attempt {
    /// The broker's address.
    pub address: String,
    /// Why the attempt failed.
    pub reason: String,
    pub(crate) is_other_cluster: bool,
}

impl Attempt {
    pub(crate) fn new(address: &str, error: &Error) -> Self {
        let reason = match error {
            Error::Unavailable { reason, .. } => reason.clone(),
            Error::TimedOut { after, .. } => format!("no response within {} ms", after.as_millis()),
            Error::WrongAddress { is_bootstrap, .. } => {
                format!("it leads to another cluster{}", wrong_address_hint(*is_bootstrap))
            }
            error => error.to_string(),
        };
        let is_other_cluster = matches!(error, Error::WrongAddress { .. });
        Self { address: address.to_owned(), reason, is_other_cluster }
    }
}

/// An error response from a broker.
#[derive(Clone, Debug, Error)]
#[error("{name}: {message} (broker {address})")]
#[non_exhaustive]
pub struct BrokerError {
    /// The broker's address.
    pub address: String,
    /// The error code, or `None` if this client version does not know it.
    pub code: Option<ErrorCode>,
    /// The name of the error code, such as `OFFSET_OUT_OF_RANGE`.
    pub name: String,
    /// The broker's error message.
    pub message: String,
    /// Whether a retry may succeed, on this broker or another one.
    pub retriable: bool,
    /// Whether the request may have taken effect despite the error.
    pub maybe_written: bool,
    pub(crate) leader: Option<v1::LeaderHint>,
    pub(crate) retry_after: Option<Duration>,
}

impl BrokerError {
    pub(crate) fn new(address: &str, error: v1::Error) -> Self {
        Self {
            address: address.to_owned(),
            code: error.error_code().ok(),
            retry_after: error.retry_after(),
            name: error.name,
            message: error.message,
            retriable: error.retriable,
            maybe_written: error.maybe_written,
            leader: error.leader,
        }
    }

    /// Returns the error's category, which tells the caller how to react.
    #[must_use]
    pub fn kind(&self) -> Kind {
        match self.code {
            Some(code) => code.kind(),
            None if self.retriable => Kind::Retry,
            None => Kind::Invalid,
        }
    }
}

/// Returns the root cause of `status`, such as "connection refused" rather than "transport error".
fn reason(status: &Status) -> String {
    match std::iter::successors(status.source(), |&error| error.source()).last() {
        Some(root) => root.to_string(),
        None if status.message().is_empty() => status.code().description().to_owned(),
        None => status.message().to_owned(),
    }
}

fn wrong_address_hint(is_bootstrap: bool) -> String {
    let key = crate::cluster::ADVERTISED_KEY;
    if is_bootstrap { String::new() } else { format!("; a broker advertises it: check its {key}") }
}

fn listed(tried: &[Attempt]) -> String {
    let attempts =
        tried.iter().map(|Attempt { address, reason, .. }| format!("{address} ({reason})"));
    attempts.collect::<Vec<_>>().join(", ")
}

/// Returns the words that refer to the broker at `address` in an error message.
fn broker(address: &str) -> String {
    match address {
        crate::cluster::ANY_BROKER => "a broker".to_owned(),
        address => format!("broker {address}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timeout_names_a_broker_only_if_the_request_had_one() {
        let text = |address: &str| {
            Error::TimedOut { address: address.to_owned(), after: Duration::from_secs(1) }
                .to_string()
        };
        assert_eq!(text(crate::cluster::ANY_BROKER), "a broker did not respond within 1000 ms");
        assert_eq!(text("h:1"), "broker h:1 did not respond within 1000 ms");
    }
}
