//! The pools that count calls, streams and consumers.

use super::Pool;
use crate::config::Config;
use crate::{Limit, limits};

#[derive(Debug)]
pub struct Counts(Vec<Option<Pool>>);

impl Counts {
    pub(crate) fn new(config: &Config) -> Self {
        let pool = |limit: &Limit| max(*limit, config).map(|max| Pool::new(*limit, max));
        Self(Limit::ALL.iter().map(pool).collect())
    }

    pub fn of(&self, limit: Limit) -> &Pool {
        self.0[limit as usize].as_ref().expect("the limit counts calls")
    }
}

const fn max(limit: Limit, config: &Config) -> Option<usize> {
    Some(match limit {
        Limit::Calls => config.limits.calls as usize,
        Limit::FetchStreams => config.limits.fetch_streams as usize,
        Limit::RecordsCalls => limits::RECORDS_CALLS_MAX,
        Limit::GroupCalls => limits::GROUP_CALLS_MAX,
        Limit::Subscriptions => limits::SUBSCRIPTIONS_MAX,
        Limit::AdminCalls => limits::ADMIN_CALLS_MAX,
        Limit::Scrubs => limits::SCRUB_CALLS_MAX,
        Limit::QueueConsumers => limits::QUEUE_CONSUMERS_MAX,
        Limit::KeyCalls => limits::KEY_CALLS_MAX,
        Limit::GroupWaits => limits::GROUP_WAITS_MAX,
        Limit::TraceCalls => limits::TRACE_CALLS_MAX,
        Limit::SchemaCalls => limits::SCHEMA_CALLS_MAX,
        _ => return None,
    })
}
