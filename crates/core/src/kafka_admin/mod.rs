//! Admin calls with plain types and Kafka's semantics, for the Kafka front end.
//!
//! An [`Admin`] serves one request, whose items share a deadline. Each method handles one item, so
//! a request can have any number of them, and [`in_rounds`] runs its changes concurrently. Reads go
//! through an [`AdminView`], which is one consistent state of the metadata.
//!
//! Kafka sends these requests to its controller. Here any broker accepts them: it proposes changes
//! to the controller, and forwards a leadership transfer to the partition's leader.
//!
//! Internal topics don't exist for these calls.

mod leaders;
mod topics;
mod view;

use std::sync::{Mutex, Weak};
use std::time::Duration;

use futures_util::future::BoxFuture;
use tidelog_metadata::{ConfigScope, Machine};
pub use tidelog_metadata::{
    ConfigSource, ConfigSpec, ConfigType, IfOmitted, REPLICATION_FACTOR_MAX, ScopedConfig,
};
use tidelog_types::ErrorCode;
use tokio::sync::Semaphore;
use tokio::time::Instant;

pub use self::leaders::QuorumInfo;
pub use self::view::{AdminView, BrokerInfo, ConfigResources, PartitionInfo};
use crate::topics::changes::find_topic;
pub use crate::topics::changes::{ConfigChanges, Placement, TopicInfo};
pub use crate::topics::rounds::{Target, in_rounds};
use crate::{Error, GaugeGuard, Session, limits};

/// The shortest timeout of an admin request. Even the fastest metadata change needs a round trip to
/// the controller and a disk sync.
const TIMEOUT_MIN: Duration = Duration::from_secs(1);

type Response<'a, T> = BoxFuture<'a, Result<T, Error>>;

/// Performs the operations of one admin request, which all share the request's deadline.
#[derive(Debug)]
pub struct Admin {
    session: Session,
    deadline: Instant,
    timeout: Duration,
    validate_only: bool,
    /// See `TopicChanges::turn`.
    turn: Semaphore,
    /// The request's place among the concurrent admin calls, while any of its changes is running.
    call: Mutex<Weak<GaugeGuard>>,
}

impl Session {
    /// Starts an admin request. A timeout that is not positive selects the default, and any other
    /// is clamped to the supported range.
    #[must_use]
    pub fn admin(&self, timeout_ms: i32) -> Admin {
        let timeout = match u64::try_from(timeout_ms) {
            Ok(0) | Err(_) => limits::ADMIN_TIMEOUT_DEFAULT,
            Ok(ms) => Duration::from_millis(ms).clamp(TIMEOUT_MIN, limits::TIMEOUT_MAX),
        };
        let deadline = Instant::now() + timeout;
        Admin {
            session: self.clone(),
            deadline,
            timeout,
            validate_only: false,
            turn: Semaphore::new(1),
            call: Mutex::default(),
        }
    }
}

impl Admin {
    /// Sets whether changes to topics and configs are only validated.
    #[must_use]
    pub fn validate_only(self, validate_only: bool) -> Self {
        Self { validate_only, ..self }
    }

    /// The time until the deadline, for use as the `timeout_ms` of another [`Session`] call.
    ///
    /// # Errors
    /// `REQUEST_TIMED_OUT` if the deadline has passed.
    pub fn remaining_ms(&self) -> Result<u32, Error> {
        match self.deadline.saturating_duration_since(Instant::now()).as_millis() {
            0 => Err(Error::new(ErrorCode::RequestTimedOut, "the request timed out")),
            ms => Ok(u32::try_from(ms).unwrap_or(u32::MAX)),
        }
    }
}

/// The configs of a topic, or the cluster-wide defaults if `topic` is `None`.
fn config_scope(machine: &Machine, topic: Option<&str>) -> Result<ConfigScope, Error> {
    let Some(name) = topic else { return Ok(ConfigScope::Cluster) };
    Ok(ConfigScope::Topic(find_topic(machine, name)?.id))
}
