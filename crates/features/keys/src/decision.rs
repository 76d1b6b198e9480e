//! Evaluates the conditions of consecutive appends, and builds their batch. This module does no I/O.

use std::collections::BTreeMap;

use bytes::Bytes;
use tidelog_core::Error;
use tidelog_proto::v1::condition::Test;
use tidelog_proto::v1::{Condition, Conflict, FailedCondition, KeyAppendRequest, Record};
use tidelog_types::batch::{BatchError, Builder, HEADER_BYTES, NewRecord};
use tidelog_types::key::{VERSION, VERSION_MAX};
use tidelog_types::{ErrorCode, Offset, Timestamp, canary, queue};

use crate::quoted;

/// The header with the number of an append's records. It stands beside the id, if there are several.
pub(crate) const RECORD_COUNT: &str = "tidelog-records";

/// The most bytes that encoding adds to a record, including its version header.
const RECORD_OVERHEAD: usize = 64;

/// The most bytes that encoding adds to a header.
const HEADER_OVERHEAD: usize = 10;

/// What the conditions on a key are checked against. The default is a key that was never written.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct KeyState {
    pub(crate) version: u64,
    pub(crate) exists: bool,
}

/// An accepted append.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Accepted {
    /// The number of records before it in the batch.
    pub(crate) skip: u64,
    pub(crate) versions: Vec<u64>,
}

/// The state of a partition, including the appends that were accepted into the next batch.
#[derive(Debug)]
pub(crate) struct Pending {
    /// `None` in a topic without versions.
    keys: Option<BTreeMap<Bytes, KeyState>>,
    start: Offset,
    now: Timestamp,
    pub(crate) batch: Builder,
}

impl Pending {
    /// Starts a batch at the log's end. `keys` has the keys of all appends that will be decided.
    pub(crate) fn new(
        keys: Option<BTreeMap<Bytes, KeyState>>,
        end: Offset,
        now: Timestamp,
    ) -> Self {
        Self { keys, start: end, now, batch: Builder::new() }
    }

    /// Adds the request's records to the batch if all its conditions hold.
    pub(crate) fn decide(
        &mut self,
        request: &KeyAppendRequest,
    ) -> Result<Result<Accepted, Conflict>, BatchError> {
        let (mut written, mut versions) = (BTreeMap::new(), Vec::new());
        let mut failed = Vec::from_iter(
            request.conditions.iter().filter_map(|it| self.check(it, self.state(&it.key))),
        );
        for (record, named) in records(request) {
            let Some(key) = record.key.as_ref().filter(|_| self.keys.is_some()) else {
                versions.push(0);
                continue;
            };
            let state = written.get(key).copied().unwrap_or_else(|| self.state(key));
            let version = if named > 0 { named } else { (state.version + 1).min(VERSION_MAX) };
            let is_new = Condition { key: key.clone(), test: Some(Test::VersionBelow(version)) };
            failed.extend(self.check(&is_new, state));
            written.insert(key.clone(), KeyState { version, exists: record.value.is_some() });
            versions.push(version);
        }
        if !failed.is_empty() {
            return Ok(Err(conflict(failed)));
        }
        let skip = self.batch.count().into();
        self.push(request, &versions)?;
        if let Some(keys) = self.keys.as_mut().filter(|_| !canary!(ConditionIgnoresBatch)) {
            keys.extend(written);
        }
        Ok(Ok(Accepted { skip, versions }))
    }

    fn state(&self, key: &Bytes) -> KeyState {
        self.keys.as_ref().and_then(|keys| keys.get(key)).copied().unwrap_or_default()
    }

    fn check(&self, condition: &Condition, state: KeyState) -> Option<FailedCondition> {
        let KeyState { version, exists } = state;
        let end_offset = self.start.plus(self.batch.count().into()).to_wire();
        let holds = match condition.test? {
            Test::Version(expected) => version == expected,
            Test::VersionBelow(bound) => version < bound,
            Test::Exists(expected) => exists == expected,
            Test::EndOffset(expected) => end_offset == expected,
        };
        let condition = (!holds).then(|| condition.clone())?;
        Some(FailedCondition { condition: Some(condition), version, exists, end_offset })
    }

    fn push(&mut self, request: &KeyAppendRequest, versions: &[u64]) -> Result<(), BatchError> {
        let mut id = Some(request.id.as_bytes()).filter(|id| !id.is_empty());
        let count = (id.is_some() && versions.len() > 1).then(|| versions.len().to_string());
        let mut count = count.as_deref();
        for ((record, _), version) in records(request).zip(versions) {
            let version = (*version > 0).then(|| version.to_string());
            let own = record.headers.iter().map(|it| (it.name.as_str(), it.value.as_deref()));
            let mut headers = Vec::from_iter(
                own.filter(|it| ![VERSION, RECORD_COUNT, queue::ID].contains(&it.0)),
            );
            headers.extend(version.as_ref().map(|it| (VERSION, Some(it.as_bytes()))));
            headers.extend(count.take().map(|count| (RECORD_COUNT, Some(count.as_bytes()))));
            headers.extend(id.take().map(|id| (queue::ID, Some(id))));
            let (key, value) = (record.key.as_deref(), record.value.as_deref());
            self.batch.push(&NewRecord { key, value, headers: &headers, timestamp: self.now })?;
        }
        Ok(())
    }
}

/// Each record of a request, with the version that it names.
fn records(request: &KeyAppendRequest) -> impl Iterator<Item = (&Record, u64)> {
    request.records.iter().filter_map(|it| Some((it.record.as_ref()?, it.version)))
}

/// The keys that a request writes or names in a condition.
pub(crate) fn keys(request: &KeyAppendRequest) -> impl Iterator<Item = &Bytes> {
    let on_keys =
        request.conditions.iter().filter(|it| !matches!(it.test, Some(Test::EndOffset(_))));
    records(request).filter_map(|(it, _)| it.key.as_ref()).chain(on_keys.map(|it| &it.key))
}

/// The end offset that a request expects.
pub(crate) fn end_condition(request: &KeyAppendRequest) -> Option<i64> {
    request.conditions.iter().find_map(|condition| match condition.test {
        Some(Test::EndOffset(end)) => Some(end),
        _ => None,
    })
}

/// An upper bound on the size of a batch with only this request's records.
pub(crate) fn batch_bytes(request: &KeyAppendRequest) -> usize {
    let length = |bytes: &Option<Bytes>| bytes.as_ref().map_or(0, Bytes::len);
    let record_bytes = |(record, _): (&Record, u64)| {
        let headers =
            record.headers.iter().map(|it| HEADER_OVERHEAD + it.name.len() + length(&it.value));
        RECORD_OVERHEAD + length(&record.key) + length(&record.value) + headers.sum::<usize>()
    };
    let id = HEADER_OVERHEAD + queue::ID.len() + request.id.len();
    let count =
        if request.records.len() > 1 { 2 * HEADER_OVERHEAD + RECORD_COUNT.len() } else { 0 };
    HEADER_BYTES + id + count + records(request).map(record_bytes).sum::<usize>()
}

fn conflict(failed: Vec<FailedCondition>) -> Conflict {
    const DESCRIBED_MAX: usize = 5;
    let mut reasons = Vec::from_iter(failed.iter().take(DESCRIBED_MAX).filter_map(describe));
    reasons.extend(
        (failed.len() > DESCRIBED_MAX).then(|| format!("{} more", failed.len() - DESCRIBED_MAX)),
    );
    Conflict { error: Some(Error::new(ErrorCode::ConditionFailed, reasons.join("; "))), failed }
}

fn describe(failed: &FailedCondition) -> Option<String> {
    let FailedCondition { condition, version, end_offset, .. } = failed;
    let (key, test) = condition.as_ref().and_then(|it| Some((quoted(&it.key), it.test?)))?;
    Some(match test {
        Test::Version(expected) => {
            format!("key {key} is at version {version}, expected {expected}")
        }
        Test::VersionBelow(bound) => {
            format!("key {key} is at version {version}, expected less than {bound}")
        }
        Test::Exists(true) => format!("key {key} does not exist"),
        Test::Exists(false) => format!("key {key} exists, at version {version}"),
        Test::EndOffset(expected) => {
            format!("the partition ends at offset {end_offset}, expected {expected}")
        }
    })
}

#[cfg(test)]
mod tests {
    use tidelog_proto::v1::{KeyAppendRecord, RecordHeader};

    use super::*;

    fn request(
        records: &[(&'static str, u64)],
        tests: &[(&'static str, Test)],
    ) -> KeyAppendRequest {
        let record = |(key, version): &(&'static str, u64)| {
            let headers = vec![RecordHeader { name: "h".to_owned(), value: Some("1".into()) }];
            let record = Record {
                key: Some((*key).into()),
                value: Some("v".into()),
                headers,
                time_ms: None,
            };
            KeyAppendRecord { record: Some(record), version: *version }
        };
        let condition = |(key, test): &(&'static str, Test)| Condition {
            key: (*key).into(),
            test: Some(*test),
        };
        let (records, conditions) =
            (records.iter().map(record).collect(), tests.iter().map(condition).collect());
        KeyAppendRequest { records, conditions, id: "id".to_owned(), ..Default::default() }
    }

    fn pending() -> Pending {
        let keys = BTreeMap::from([("a".into(), KeyState { version: 3, exists: true })]);
        Pending::new(Some(keys), Offset(10), Timestamp(0))
    }

    #[test]
    fn an_append_sees_the_accepted_appends_before_it() {
        let mut pending = pending();
        let mut decide =
            |request| pending.decide(&request).unwrap().map_err(|it| it.error.unwrap().message);
        let first = request(&[("a", 0), ("b", 7), ("a", 0)], &[("a", Test::Version(3))]);
        assert_eq!(decide(first.clone()), Ok(Accepted { skip: 0, versions: vec![4, 7, 5] }));
        assert_eq!(
            decide(first).unwrap_err(),
            "key \"a\" is at version 5, expected 3; key \"b\" is at version 7, expected less than 7"
        );
        let third = request(&[("a", 0)], &[("", Test::EndOffset(13)), ("c", Test::Exists(false))]);
        assert_eq!(decide(third), Ok(Accepted { skip: 3, versions: vec![6] }));
    }

    #[test]
    fn the_highest_version_cannot_be_followed() {
        let mut pending = pending();
        let largest = request(&[("a", VERSION_MAX)], &[]);
        assert!(pending.decide(&largest).unwrap().is_ok());
        assert!(pending.batch.bytes() <= batch_bytes(&largest));
        assert!(pending.decide(&request(&[("a", 0)], &[])).unwrap().is_err());
    }
}
