//! Reads a key's history, or the keys with a prefix, page by page.

use std::collections::VecDeque;
use std::ops::{Bound, RangeBounds};

use bytes::Bytes;
use tidelog_proto::v1;
use tidelog_proto::v1::key_service_client::KeyServiceClient;
use tidelog_types::{Offset, Timestamp};

use super::{Keys, record, timeouts};
use crate::cluster::call;
use crate::{Error, ReadRecord};

/// The records of one key, from [`Keys::history`]. Set the bounds before the first read.
#[derive(Debug)]
#[must_use]
pub struct History {
    keys: Keys,
    request: v1::KeyHistoryRequest,
    has_more: bool,
    page: VecDeque<ReadRecord>,
}

/// The latest records of the keys with a prefix, sorted by key, from [`Keys::scan`]. A scan is not a
/// snapshot: each value is at least as recent as the start of the scan.
#[derive(Debug)]
#[must_use]
pub struct Scan {
    keys: Keys,
    request: v1::KeyScanRequest,
    has_more: bool,
    page: VecDeque<ReadRecord>,
}

impl Keys {
    /// Returns a key's records, including tombstones, oldest first.
    pub fn history(&self, key: impl Into<Bytes>) -> History {
        let (partition, freshness) = (self.partition.map(|it| it.0), self.freshness.clone());
        let request =
            v1::KeyHistoryRequest { key: key.into(), partition, freshness, ..Default::default() };
        History { keys: self.clone(), request, has_more: true, page: VecDeque::new() }
    }

    /// Returns the latest record of each key that starts with `prefix` and has a value.
    pub fn scan(&self, prefix: impl Into<Bytes>) -> Scan {
        let (partition, freshness) = (self.partition.map(|it| it.0), self.freshness.clone());
        let request = v1::KeyScanRequest {
            prefix: prefix.into(),
            partition,
            freshness,
            ..Default::default()
        };
        Scan { keys: self.clone(), request, has_more: true, page: VecDeque::new() }
    }
}

impl History {
    /// Returns the newest record first.
    pub fn backward(mut self) -> Self {
        self.request.backward = true;
        self
    }

    /// Returns only these versions.
    pub fn versions(mut self, versions: impl RangeBounds<u64>) -> Self {
        let (min, max) = inclusive(&versions, |it| i64::try_from(*it).unwrap_or(i64::MAX));
        self.has_more &= max.is_none_or(|max| max >= 0);
        (self.request.min_version, self.request.max_version) =
            (min.map_or(0, i64::unsigned_abs), max.map(i64::unsigned_abs));
        self
    }

    /// Returns only the records at these offsets.
    pub fn offsets(mut self, offsets: impl RangeBounds<Offset>) -> Self {
        let (min, max) = inclusive(&offsets, |it| i64::try_from(it.0).unwrap_or(i64::MAX));
        (self.request.min_offset, self.request.max_offset) = (min.unwrap_or(0), max);
        self
    }

    /// Returns only the records with these timestamps.
    pub fn times(mut self, times: impl RangeBounds<Timestamp>) -> Self {
        (self.request.min_time_ms, self.request.max_time_ms) = inclusive(&times, |it| it.0);
        self
    }

    /// Sets the most records per request. The default is 500, and the maximum 10,000.
    pub fn page_records(mut self, count: u32) -> Self {
        self.request.max_records = count;
        self
    }

    /// Returns the next record, or `None` after the last. This method is cancel safe.
    ///
    /// # Errors
    /// If the topic has no index, or no broker responds in time. The next call tries again.
    pub async fn next(&mut self) -> Result<Option<ReadRecord>, Error> {
        while self.page.is_empty() && self.has_more {
            let Self { keys, request, .. } = self;
            let (topic, preferred) = keys.route(Some(&request.key)).await?;
            let (timeouts, timeout_ms) = timeouts(keys.cluster.request_timeout());
            (request.topic, request.timeout_ms) = (topic.to_string(), timeout_ms);
            let response = call!(
                keys.cluster,
                &preferred,
                timeouts,
                KeyServiceClient::history,
                request.clone()
            )
            .await?;
            self.page = response
                .records
                .into_iter()
                .map(|it| record(topic, it))
                .collect::<Result<_, _>>()?;
            match response.next_offset {
                None => self.has_more = false,
                Some(next) if request.backward => request.max_offset = Some(next),
                Some(next) => request.min_offset = next,
            }
        }
        Ok(self.page.pop_front())
    }
}

impl Scan {
    /// Sets the most records per request. The default is 500, and the maximum 10,000.
    pub fn page_records(mut self, count: u32) -> Self {
        self.request.max_records = count;
        self
    }

    /// Returns the next record, or `None` after the last. This method is cancel safe.
    ///
    /// # Errors
    /// If the topic has no index, or no broker responds in time. The next call tries again.
    pub async fn next(&mut self) -> Result<Option<ReadRecord>, Error> {
        while self.page.is_empty() && self.has_more {
            let Self { keys, request, .. } = self;
            let (topic, preferred) = keys.route(None).await?;
            let (timeouts, timeout_ms) = timeouts(keys.cluster.request_timeout());
            (request.topic, request.timeout_ms) = (topic.to_string(), timeout_ms);
            let response =
                call!(keys.cluster, &preferred, timeouts, KeyServiceClient::scan, request.clone())
                    .await?;
            self.page = response
                .records
                .into_iter()
                .map(|it| record(topic, it))
                .collect::<Result<_, _>>()?;
            (self.has_more, request.cursor) = (!response.cursor.is_empty(), response.cursor);
        }
        Ok(self.page.pop_front())
    }
}

/// Returns the lowest and the highest number of a range.
fn inclusive<T>(
    range: &impl RangeBounds<T>,
    number: impl Fn(&T) -> i64,
) -> (Option<i64>, Option<i64>) {
    let bound = |bound, step| match bound {
        Bound::Included(it) => Some(number(it)),
        Bound::Excluded(it) => Some(number(it).saturating_add(step)),
        Bound::Unbounded => None,
    };
    (bound(range.start_bound(), 1), bound(range.end_bound(), -1))
}
