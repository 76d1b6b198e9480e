//! Turns client errors into messages with a suggested next step.

use tidelog_client::{CommitError, ConnectFailure, Error, ErrorCode, ReadError};
use tidelog_text::{DURATION_UNITS, SIZE_UNITS};

use crate::{Failure, with_sources};

/// The client's placeholder address for an error that does not come from a specific broker.
const ANY_BROKER: &str = "any";

impl From<ReadError> for Failure {
    fn from(error: ReadError) -> Self {
        let failure = Self::new(with_sources(&error));
        match error {
            ReadError::OffsetOutOfRange { .. } => failure
                .code(Some(ErrorCode::OffsetOutOfRange))
                .next_step("read from the earliest offset: --from start"),
            ReadError::Unavailable { .. } => {
                failure.next_step("check `tidelog cluster health`, then try again")
            }
            ReadError::Gap { .. } | ReadError::Corrupt { .. } => {
                failure.next_step("this indicates corruption or a bug: check the broker logs")
            }
            ReadError::Client { partition, source } if source.is_access_denied() => {
                Self::from(*source).at(|message| format!("{partition} cannot be read: {message}"))
            }
            _ => failure,
        }
    }
}

impl From<CommitError> for Failure {
    fn from(error: CommitError) -> Self {
        let code: Option<ErrorCode> = error.code();
        let failure = Self::new(with_sources(&error)).code(code);
        failure.next_step(match error {
            CommitError::Leave(_) => {
                "this member's partitions are reassigned after the 10 s session timeout"
            }
            _ => "records printed since the last commit will be redelivered",
        })
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        let message = match (&error, error.code()) {
            (Error::Refused(refusal), _) => {
                let (message, name) = (&refusal.message, &refusal.name);
                match refusal.address.as_str() {
                    ANY_BROKER => format!("{message} ({name})"),
                    address => format!("{message} ({name}, broker {address})"),
                }
            }
            (error, Some(code)) => format!("{} ({code})", with_sources(error)),
            (error, None) => with_sources(error),
        };
        let message =
            match units(&message).filter(|_| error.code() == Some(ErrorCode::InvalidConfig)) {
                Some(units) => format!("{message}; the units are {units}"),
                None => message,
            };
        let failure = Self::new(message).code(error.code());
        match next_step(&error) {
            Some(next_step) => failure.next_step(next_step),
            None => failure,
        }
    }
}

/// Returns the list of valid units if `refusal`, a broker's error message, rejects a duration or
/// size config. The broker cannot list the units itself: it accepts only plain numbers, and the CLI
/// converts values such as `7d` before sending them.
fn units(refusal: &str) -> Option<&'static str> {
    match refusal.split_once("=\"")?.0.rsplit_once('.')?.1 {
        "ms" => Some(DURATION_UNITS),
        "bytes" => Some(SIZE_UNITS),
        _ => None,
    }
}

/// Names the flag that fixes a failure of TLS or authentication.
fn connect_hint(failure: ConnectFailure) -> Option<&'static str> {
    Some(match failure {
        ConnectFailure::TlsRequired | ConnectFailure::CredentialsNeedTls => {
            "pass --tls, or --tls-ca FILE if the cluster has its own CA"
        }
        ConnectFailure::ClientCertificateRequired => "pass --tls-cert FILE and --tls-key FILE",
        ConnectFailure::ClientCertificateRejected => {
            "pass a certificate of this cluster with --tls-cert and --tls-key"
        }
        ConnectFailure::UntrustedCa => {
            "pass the cluster's CA with --tls-ca FILE, or the broker's certificate if it is self-signed"
        }
        ConnectFailure::WrongHost => {
            "pass -b with a host that the certificate names, or reissue it"
        }
        ConnectFailure::InvalidBrokerCertificate => {
            "check the broker's certificate with `tidelog doctor`"
        }
        ConnectFailure::TlsNotOffered => {
            "check the port, or remove --tls and the other TLS options"
        }
        ConnectFailure::Handshake => {
            "check that the port uses TLS, or remove --tls and the other TLS options"
        }
        ConnectFailure::UnusableCredentials => "see which are set: tidelog context show",
        ConnectFailure::Unauthenticated => {
            "pass valid credentials with --token-file FILE or --user NAME; see which are set: \
             tidelog context show"
        }
        _ => return None,
    })
}

/// Suggests what the user can do about an error.
fn next_step(error: &Error) -> Option<String> {
    if let Some(hint) = error.connect_failure().and_then(connect_hint) {
        return Some(hint.to_owned());
    }
    let step = match error {
        Error::Certificate { .. } => {
            "check --tls-ca, --tls-cert and --tls-key; see their values: tidelog context show"
        }
        // Warn that the request may still take effect. The client was connected to the cluster
        // earlier, so a broker may have received the request before the connection failed.
        Error::Unreachable { .. } | Error::Unavailable { .. } => {
            "check `tidelog cluster health`; the request may still take effect"
        }
        Error::TimedOut { .. } => "check `tidelog cluster health`, or raise --timeout",
        Error::UnknownTopic { topic } => {
            return Some(format!("create it: tidelog topic create {topic}"));
        }
        Error::TopicRecreated { .. } => "run the command again to use the new topic",
        Error::UnknownPartition { topic, .. } => {
            return Some(format!("list its partitions: tidelog topic describe {topic}"));
        }
        Error::OtherCluster { .. } | Error::WrongAddress { is_bootstrap: true, .. } => {
            "check which brokers are selected: tidelog context show"
        }
        Error::NotFormed { .. } => {
            "if all brokers in initial_brokers are running, try again in a few seconds; otherwise start the others"
        }
        _ => match error.code()? {
            ErrorCode::BrokerWiped => "pass the address of another broker with -b",
            ErrorCode::TopicAlreadyExists => "pass --if-not-exists to ignore this",
            ErrorCode::InvalidReplicationFactor => "see the brokers: tidelog cluster brokers",
            ErrorCode::NotController
            | ErrorCode::NotLeader
            | ErrorCode::LeaderNotAvailable
            | ErrorCode::BrokerNotAvailable
            | ErrorCode::CoordinatorLoadInProgress
            | ErrorCode::CoordinatorNotAvailable
            | ErrorCode::NotCoordinator
            | ErrorCode::RequestTimedOut
            | ErrorCode::OffsetNotAvailable => "check `tidelog cluster health`, then try again",
            ErrorCode::MessageTooLarge => {
                "raise the topic's max.message.bytes (tidelog topic config TOPIC --set …) or send \
                 smaller records"
            }
            ErrorCode::StorageFull => "see which disk or partition is full: tidelog cluster health",
            ErrorCode::StorageError | ErrorCode::ReplicaQuarantined => {
                "check the broker's log and disk"
            }
            ErrorCode::OffsetOutOfRange => "read from the earliest offset: --from start",
            ErrorCode::GroupIdNotFound => "list the groups: tidelog group list",
            ErrorCode::NonEmptyGroup => {
                "stop its members first; list them: tidelog group describe GROUP"
            }
            ErrorCode::GroupSubscribedToTopic => {
                "stop the members that subscribe to the topic; list them: tidelog group describe \
                 GROUP"
            }
            ErrorCode::FencedInstanceId => "give each consumer a unique instance id",
            ErrorCode::ResourceExhausted => "try again in a moment",
            ErrorCode::TopicAuthorizationFailed
            | ErrorCode::GroupAuthorizationFailed
            | ErrorCode::ClusterAuthorizationFailed => {
                "an administrator can allow it with `tidelog acl grant`; see who you are: tidelog \
                 user whoami"
            }
            ErrorCode::SecurityDisabled => "see the next step: tidelog security status",
            ErrorCode::QuotaExceeded => "try again later, or see the limits: tidelog quota list",
            _ => return None,
        },
    };
    Some(step.to_owned())
}

#[cfg(test)]
mod tests {
    use tidelog_types::{PartitionId, TopicName};

    use super::*;

    #[test]
    fn an_unknown_topic_comes_with_the_line_that_creates_it() {
        let topic = TopicName::new("orders").unwrap();
        let failure = Failure::from(Error::UnknownTopic { topic: topic.clone() });
        assert_eq!(
            failure.to_string(),
            "topic orders does not exist (UNKNOWN_TOPIC_OR_PARTITION); \
             create it: tidelog topic create orders"
        );
        let partition = PartitionId(7);
        let failure = Failure::from(Error::UnknownPartition { topic, partition, partitions: 3 });
        assert!(failure.to_string().ends_with("tidelog topic describe orders"));
    }
}
