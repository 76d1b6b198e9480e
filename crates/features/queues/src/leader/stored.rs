//! Decodes a queue's records, and the headers that the queue acts on.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use prost::Message;
use tidelog_core::limits;
use tidelog_core::partition::headers::{number_header, remove_header, set_header};
use tidelog_proto::v1::{Record, RecordHeader};
use tidelog_state::queue::RecordInfo;
use tidelog_types::batch::{self, BatchKind, BatchView, SharedBatch};
use tidelog_types::partitioner::{KeyPlacement, murmur2};
use tidelog_types::{Offset, ProducerId, Timestamp, canary, queue};

/// A later due time is a mistake, such as a time in microseconds, and would block its key for ever.
/// A produced record is not held to the limit of 30 days, because that would deliver it early.
const DUE_AHEAD_MS_MAX: i64 = 10 * 365 * 24 * 60 * 60 * 1_000;

/// A record of the log.
#[derive(Clone, Debug)]
pub(super) struct Stored {
    /// Its timestamp is the record's append time.
    pub(super) info: RecordInfo,
    /// The producer, if the record is transactional.
    pub(super) transaction: Option<ProducerId>,
    /// Whether the queue is ordered, and the key belongs in another partition.
    pub(super) is_misplaced: bool,
    /// When the record was appended, if no broker has vouched for its batch.
    pub(super) unvouched: Option<Timestamp>,
    /// An encoded [`Record`], or why the record cannot be delivered. It is a copy, so it does not
    /// keep its whole batch in memory.
    pub(super) content: Result<Bytes, Arc<str>>,
}

impl Stored {
    pub(super) fn bytes(&self) -> usize {
        self.content.as_ref().map_or(0, Bytes::len)
    }

    pub(super) fn memory_bytes(&self) -> usize {
        size_of::<Self>() + self.bytes()
    }

    pub(super) fn decode(&self) -> Result<Record, Arc<str>> {
        let decode = |encoded| Record::decode(encoded).expect("this broker encoded the record");
        self.content.clone().map(decode)
    }
}

/// Turns batches into [`Stored`] records. It does no I/O, so it can run on any thread.
#[derive(Clone, Copy, Debug)]
pub(super) struct Decoder {
    pub(super) now: Timestamp,
    pub(super) placement: Option<KeyPlacement>,
    /// The size at which decoding stops.
    pub(super) bytes_max: usize,
}

/// What the records of a batch share.
#[derive(Clone, Copy)]
struct Origin {
    appended: Timestamp,
    transaction: Option<ProducerId>,
    is_vouched: bool,
}

impl Decoder {
    /// Returns the records in `range`, and the offset up to which they are complete. The rest of a
    /// malformed batch counts as one record that cannot be delivered.
    ///
    /// Fails only if a batch decompresses to more than `decompressed_bytes_max` and the caller can
    /// retry with a higher limit.
    pub(super) fn decode(
        &self,
        batches: Vec<SharedBatch>,
        decompressed_bytes_max: usize,
        range: Range<Offset>,
    ) -> Result<(Vec<Stored>, Offset), batch::BatchError> {
        let (mut records, mut bytes) = (Vec::new(), 0);
        for batch in batches {
            let last = Offset(batch.next_offset().0 - 1);
            let (origin, batch) = Origin::of(batch, self.now);
            let read = match batch::records(&batch, decompressed_bytes_max) {
                Err(err @ batch::BatchError::TooLarge { .. })
                    if decompressed_bytes_max < limits::DECOMPRESSED_BYTES_MAX =>
                {
                    return Err(err);
                }
                read => read,
            };
            let mut problem = read.as_ref().err().cloned();
            for record in read.into_iter().flatten() {
                match record {
                    Ok(record) if bytes > self.bytes_max => return Ok((records, record.offset)),
                    Ok(record) if record.offset < range.start => {}
                    Ok(record) => {
                        let stored = self.store(origin, record);
                        bytes += stored.memory_bytes();
                        records.push(stored);
                    }
                    Err(err) => problem = Some(err),
                }
            }
            let has_last = records.last().is_some_and(|record: &Stored| record.info.offset == last);
            if let Some(err) = problem.filter(|_| !has_last) {
                let content = Err(format!("its batch is malformed: {err}").into());
                let (info, transaction) = (origin.info(last), origin.transaction);
                records.push(Stored {
                    info,
                    transaction,
                    is_misplaced: false,
                    unvouched: None,
                    content,
                });
            }
        }
        Ok((records, range.end))
    }

    fn store(&self, origin: Origin, record: batch::Record) -> Stored {
        let mut info = origin.info(record.offset);
        if canary!(TtlFromProducerClock) {
            info.timestamp = record.timestamp;
        }
        let key = record.key.as_deref();
        info.key = key.map(murmur2);
        let other_partition =
            self.placement.zip(key).and_then(|(own, key)| own.other_partition(key));
        let header = |header: batch::Header| RecordHeader {
            name: header.name.as_str().to_owned(),
            value: header.value,
        };
        let headers = record.headers.into_iter().map(header).collect();
        let time_ms = Some(record.timestamp.0);
        let mut decoded = Record { key: record.key, value: record.value, headers, time_ms };
        if !origin.is_vouched {
            remove_header(&mut decoded, queue::VERIFIED_USER);
        }
        self.resolve_delay(&mut decoded, origin.appended);
        info.due = number_header(&decoded, queue::DELIVER_AT).map(Timestamp);
        let latest = origin.appended.0.saturating_add(DUE_AHEAD_MS_MAX);
        let content = match info.due.take_if(|due| due.0 > latest) {
            Some(_) => Err(format!("its {} is more than 10 years ahead", queue::DELIVER_AT).into()),
            None => deliverable(&decoded),
        };
        info.ttl_ms = number_header(&decoded, queue::TTL);
        let priority = number_header::<u64>(&decoded, queue::PRIORITY).unwrap_or_default();
        info.priority = priority.try_into().unwrap_or(u8::MAX);
        info.value_bytes = decoded.value.as_ref().map_or(0, |value| value.len() as u32);
        Stored {
            info,
            transaction: origin.transaction,
            is_misplaced: other_partition.is_some(),
            unvouched: (!origin.is_vouched).then_some(origin.appended),
            content,
        }
    }

    /// Replaces a relative delay with its end. A consumer that copies the headers onto a new record
    /// then does not delay that one too.
    fn resolve_delay(&self, record: &mut Record, sent: Timestamp) {
        let Some(delay_ms) = number_header::<u64>(record, queue::DELAY) else { return };
        let delay_ms = delay_ms.min(queue::DELAY_MAX.as_millis() as u64);
        // Append times never decrease, so they stay ahead after a leader whose clock was fast.
        let due = sent.min(self.now).0.saturating_add_unsigned(delay_ms);
        remove_header(record, queue::DELAY);
        set_header(record, queue::DELIVER_AT, due.to_string());
    }
}

impl Origin {
    fn of(batch: SharedBatch, now: Timestamp) -> (Self, Bytes) {
        let appended = batch.append_time().unwrap_or(now);
        let transaction = (batch.kind() == BatchKind::Transactional).then(|| batch.producer_id());
        let bytes = batch.into_bytes();
        let is_vouched = BatchView::new(&bytes).is_ok_and(|view| view.is_vouched());
        (Self { appended, transaction, is_vouched }, bytes)
    }

    fn info(self, offset: Offset) -> RecordInfo {
        RecordInfo { offset, timestamp: self.appended, ..RecordInfo::default() }
    }
}

fn deliverable(record: &Record) -> Result<Bytes, Arc<str>> {
    match (record.encoded_len(), queue::RECORD_BYTES_MAX) {
        (bytes, max) if bytes > max => {
            Err(format!("it has {bytes} bytes, but a queue delivers at most {max}").into())
        }
        _ => Ok(record.encode_to_vec().into()),
    }
}
