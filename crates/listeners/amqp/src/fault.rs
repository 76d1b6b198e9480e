//! The errors that close a channel or a connection.

use tidelog_amqp_wire::{DecodeError, Method, ReplyCode};
use tidelog_listener::Error;
use tidelog_types::ErrorCode;

/// An error for the client. Its code says whether it closes the channel or the connection.
#[derive(Clone, Debug)]
pub(crate) struct Fault {
    pub(crate) code: ReplyCode,
    pub(crate) text: String,
    /// The class and method ids of the method that caused it, or zeros.
    pub(crate) cause: (u16, u16),
}

/// Why a connection has ended.
#[derive(Debug)]
pub(crate) enum Ended {
    /// The client has closed it properly.
    ByClient,
    /// The broker closes it with an error.
    Fault(Fault),
    /// The socket is unusable.
    Broken(String),
}

impl Ended {
    pub(crate) fn reason(&self) -> &str {
        match self {
            Self::ByClient => "the client closed it",
            Self::Fault(Fault { text, .. }) | Self::Broken(text) => text,
        }
    }
}

impl Fault {
    pub(crate) fn new(code: ReplyCode, text: impl Into<String>) -> Self {
        Self { code, text: text.into(), cause: (0, 0) }
    }

    pub(crate) fn precondition(text: impl Into<String>) -> Self {
        Self::new(ReplyCode::PreconditionFailed, text)
    }

    pub(crate) fn not_implemented(feature: &str) -> Self {
        Self::new(ReplyCode::NotImplemented, format!("Tidelog does not support {feature}"))
    }

    /// The method that tells the client, for channel 0 or for any other.
    pub(crate) fn into_close(self, channel: u16) -> Method {
        let (code, (class, method)) = (self.code as u16, self.cause);
        let text = format!("{} - {}", self.code.name(), self.text);
        match channel {
            0 => Method::ConnectionClose { code, text, class, method },
            _ => Method::ChannelClose { code, text, class, method },
        }
    }
}

impl From<Error> for Fault {
    /// A transient error closes the connection, because that is what clients recover from.
    fn from(error: Error) -> Self {
        use ErrorCode as Code;
        let code = match error.error_code() {
            Ok(Code::ResourceNotFound | Code::UnknownTopicOrPartition) => ReplyCode::NotFound,
            Ok(Code::QueueLocked) => ReplyCode::ResourceLocked,
            Ok(
                Code::TopicAuthorizationFailed
                | Code::GroupAuthorizationFailed
                | Code::Unauthenticated,
            ) => ReplyCode::AccessRefused,
            Ok(Code::BrokerNotAvailable | Code::ReauthenticationRequired) => {
                ReplyCode::ConnectionForced
            }
            Ok(Code::ResourceExhausted | Code::QuotaExceeded | Code::StorageFull) => {
                ReplyCode::ResourceError
            }
            Ok(Code::Unsupported) => ReplyCode::NotImplemented,
            _ if error.retriable => ReplyCode::InternalError,
            _ => ReplyCode::PreconditionFailed,
        };
        Self::new(code, error.message)
    }
}

impl From<DecodeError> for Fault {
    fn from(error: DecodeError) -> Self {
        Self::new(error.reply_code(), error.to_string())
    }
}

impl<T: Into<Fault>> From<T> for Ended {
    fn from(fault: T) -> Self {
        Self::Fault(fault.into())
    }
}
