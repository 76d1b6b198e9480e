//! The failures and changes that happen in the background.

use std::fmt;

use tidelog_types::TopicPartition;

/// A failure or a change that no call returns. The client also logs it as a warning, at most once
/// per 10 s for each kind and component.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Event {
    /// What has happened.
    pub kind: EventKind,
    /// The component, such as `producer` or `group billing`.
    pub component: String,
    /// The partition, if the event concerns only one.
    pub partition: Option<TopicPartition>,
    /// The details, for people. Don't parse them.
    pub detail: String,
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(partition) = &self.partition {
            write!(f, "{partition}: ")?;
        }
        write!(f, "{}: {}", self.kind.summary(), self.detail)
    }
}

/// Whether an event makes its component [`Health::Degraded`](super::Health::Degraded).
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Effect {
    Degrades,
    None,
}

macro_rules! kinds {
    ($($(#[$doc:meta])* $kind:ident, $effect:ident, $summary:literal;)*) => {
        /// The kind of an [`Event`].
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[non_exhaustive]
        pub enum EventKind {
            $($(#[$doc])* $kind,)*
        }

        impl EventKind {
            /// The constant message under which the kind is logged.
            pub(super) const fn summary(self) -> &'static str {
                match self { $(Self::$kind => $summary,)* }
            }

            pub(super) const fn effect(self) -> Effect {
                match self { $(Self::$kind => Effect::$effect,)* }
            }
        }
    };
}

kinds! {
    /// The client cannot connect to any broker.
    ClusterUnreachable, Degrades, "cannot connect to any broker";
    /// The client cannot connect to one broker, or its address leads to another cluster.
    BrokerUnreachable, None, "cannot connect to a broker";
    /// The client has followed its bootstrap address to another cluster.
    ClusterChanged, None, "bootstrap address leads to a new cluster, switching to it";
    /// The token has been rejected or cannot be renewed, and the client waits for a new one.
    CredentialsRejected, Degrades, "no valid token, waiting for a new one";
    /// A partition has been impossible to read or write for 5 s. The client keeps trying.
    PartitionUnavailable, Degrades, "partition is unavailable, retrying";
    /// An error has stopped a partition until the application seeks.
    PartitionStopped, Degrades, "partition cannot be read";
    /// The next records of a partition were deleted, and the consumer has continued behind them.
    RecordsSkipped, None, "records were deleted before they were read";
    /// Records were not written.
    RecordsFailed, None, "records were not written";
    /// A transaction was aborted, or its outcome is unknown.
    TransactionFailed, None, "transaction failed";
    /// A subscribed topic does not exist.
    UnknownTopic, Degrades, "subscribed topic does not exist";
    /// The coordinator has not responded within the session timeout, so delivery has stopped.
    SessionExpired, Degrades, "group session has expired, delivery has stopped";
    /// The consumer has lost partitions without a chance to commit.
    PartitionsLost, None, "partitions were lost, records will be redelivered";
    /// A partition was released while the application still worked on its records.
    DrainTimedOut, None, "records were not finished in time and will be redelivered";
    /// A commit failed in the background.
    CommitFailed, None, "offset commit failed";
    /// A record was dropped without a mark, so no later offset of its partition is committed.
    CommitBlocked, Degrades, "a record was dropped without a mark and blocks commits";
    /// A handler has returned an error, panicked or timed out.
    HandlerFailed, None, "handler failed";
    /// A handler has reported that a dependency is down.
    DependencyUnavailable, Degrades, "handler cannot proceed, retrying until it can";
    /// A handler has been running for more than 30 s.
    SlowHandler, None, "handler is still running";
    /// A rebalance callback has been running for more than 30 s, and holds up the assignment.
    SlowCallback, Degrades, "rebalance callback is still running";
    /// A record was sent to a dead-letter topic or queue.
    DeadLettered, None, "record was dead-lettered";
    /// A dead letter cannot be written, and the runner retries.
    DeadLetterFailed, Degrades, "cannot write to the dead-letter topic";
    /// A request to a queue failed, and the worker retries.
    QueueUnavailable, Degrades, "queue request failed, retrying";
    /// A record's lease ended before its result reached the queue.
    LeaseLost, None, "lease ended, the record will be redelivered";
    /// A setting does not apply to this component.
    SettingIgnored, None, "setting has no effect";
    /// The component has failed permanently.
    Failed, None, "component has stopped because of an error";
}
