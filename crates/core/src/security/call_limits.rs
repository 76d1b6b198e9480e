//! Limits how many calls of each class run at once.

use prost::Message;

use crate::{Error, GaugeGuard, Limit, Reservation, Session, limits};

/// A class of calls that share a concurrency limit.
#[derive(Clone, Copy, Debug)]
pub enum Class {
    /// Administration.
    Admin,
    /// Calls that verify the checksums of a replica. Such a call can take days, so it does not
    /// count against the limit of admin calls.
    Scrub,
    /// The calls of consumer groups and transactions.
    Group,
    /// A subscription's stream.
    Subscription,
    /// Calls that convert between records and batches, and so may decompress a batch.
    Records,
    /// A fetch stream.
    Reader,
    /// Conditional appends and reads by key.
    Keys,
    /// The `Keys` calls that wait for a consumer group, which may have stopped.
    GroupWait,
    /// Calls that search topics for related events.
    Trace,
    /// Calls that parse a schema or change the registry.
    Schema,
}

/// A running call and its memory.
pub(crate) type CallPermit = (GaugeGuard, Reservation);

impl Session {
    /// Admits a subscription or a watch.
    pub fn admit_subscription(&self) -> Result<CallPermit, Error> {
        Ok((
            self.admit(Class::Subscription)?,
            self.client_memory().hold(limits::SUBSCRIPTION_BYTES)?,
        ))
    }

    /// Admits a call that holds `records`, and their encoded copy, until they are written.
    pub fn admit_records(&self, records: &[impl Message]) -> Result<CallPermit, Error> {
        let encoded: usize = records.iter().map(Message::encoded_len).sum();
        Ok((
            self.admit(Class::Records)?,
            self.client_memory().hold(size_of_val(records) + 2 * encoded)?,
        ))
    }

    /// Counts a call as running, or rejects it if its class is at its limit.
    pub fn admit(&self, class: Class) -> Result<GaugeGuard, Error> {
        let limit = match class {
            Class::Admin => Limit::AdminCalls,
            Class::Scrub => Limit::Scrubs,
            Class::Group => Limit::GroupCalls,
            Class::Subscription => Limit::Subscriptions,
            Class::Records => Limit::RecordsCalls,
            Class::Keys => Limit::KeyCalls,
            Class::GroupWait => Limit::GroupWaits,
            Class::Trace => Limit::TraceCalls,
            Class::Schema => Limit::SchemaCalls,
            Class::Reader => Limit::FetchStreams,
        };
        self.core.count(self.account(), limit)
    }
}
