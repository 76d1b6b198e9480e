//! Handles the responses of a fetch stream, and the status that ends it.

use std::sync::Arc;

use tidelog_proto::v1::FetchResponse;
use tidelog_types::batch::BatchView;
use tidelog_types::{ErrorCode, Offset};

use super::{Failure, Fetcher};
use crate::admin::OffsetAt;
use crate::fetch::{Chunk, FetchPosition, Fetched, Reservation, Sink};
use crate::monitor::EventKind;
use crate::{Admin, Error, OutOfRange, Position, ReadError, Until};

impl<O: Sink> Fetcher<O> {
    /// Validates a fetch response and passes its records to the sink. Returns whether the fetcher
    /// has reached the offset at which it must stop.
    pub(super) fn take(&mut self, address: &str, response: FetchResponse) -> Result<bool, Failure> {
        let offset = |wire: i64, what: &str| {
            let reason = format!("invalid {what} {wire}");
            Offset::from_wire(wire)
                .ok_or_else(|| Failure::Interrupted(Error::protocol(address, reason)))
        };
        let high_watermark = offset(response.high_watermark, "high watermark")?;
        let end = offset(response.next_offset, "next offset")?;
        if self.until.is_none() && self.source.config.until == Until::End {
            self.until = Some(high_watermark);
        }
        let mut next = match (self.next, response.batches.first()) {
            (Some(next), _) => next,
            (None, None) => end,
            // The broker has not reported the start offset, so use the first batch's base offset.
            (None, Some(batch)) => tidelog_types::batch::Info::read(batch)
                .map(|info| info.base_offset)
                .map_err(|error| Error::protocol(address, error.to_string()))
                .map_err(Failure::Interrupted)?,
        };
        if let Position::Offset(start) = self.start
            && next < start
        {
            let message = format!("the log has lost records and now ends at offset {next}");
            let (partition, offset) = (self.name.clone(), Some(start));
            return Err(ReadError::OffsetOutOfRange { partition, offset, message }.into());
        }
        let bytes_max = self.source.config.decompressed_bytes_max;
        let mut records = Fetched::new(self.name.clone(), address, bytes_max, next, self.until);
        let mut bytes = 0;
        for batch in response.batches {
            bytes += batch.len() as u64;
            let epoch = BatchView::new(&batch).ok().map(|batch| batch.leader_epoch());
            let epoch = epoch.filter(|epoch| *epoch >= 0);
            match records.push(batch, next) {
                Ok(end) => (next, self.epoch) = (end, epoch),
                Err(error) => {
                    // Deliver the valid records that came before the bad batch.
                    self.next = Some(next);
                    self.deliver(bytes, high_watermark, Ok(records));
                    return Err(error.into());
                }
            }
        }
        if end > next {
            return Err(records.gap(next, end).into());
        }
        self.next = Some(next);
        self.has_started |= bytes > 0 || next >= high_watermark;
        if bytes > 0 {
            self.deliver(bytes, high_watermark, Ok(records));
        } else {
            // If the fetcher has no leader epoch for its position yet, use the current leader's
            // epoch. A later leader needs an epoch to detect that the log was truncated below that
            // position.
            self.epoch = self.epoch.or(Some(response.leader_epoch).filter(|epoch| *epoch >= 0));
            self.sink.advance(high_watermark, FetchPosition { offset: next, epoch: self.epoch });
        }
        Ok(response.end_of_range || self.until.is_some_and(|until| next >= until))
    }

    pub(super) fn deliver(
        &mut self,
        bytes: u64,
        high_watermark: Offset,
        records: Result<Fetched, ReadError>,
    ) {
        self.window.received(bytes);
        let (partition, consumed) = (self.name.clone(), Arc::clone(&self.consumed));
        let read = Reservation { bytes, partition, consumed };
        let next = FetchPosition { offset: self.next.unwrap_or_default(), epoch: self.epoch };
        self.sink.put(Chunk { high_watermark, next, records, read });
    }

    /// Continues behind records that were deleted before they were read, if the application has allowed
    /// that. Otherwise, returns `error`.
    pub(super) async fn skip_deleted(&mut self, error: ReadError) -> Result<(), ReadError> {
        let policy = self.source.config.out_of_range;
        let ReadError::OffsetOutOfRange { offset: Some(next), .. } = error else {
            return Err(error);
        };
        if policy == OutOfRange::Error {
            return Err(error);
        }
        let (start, end) =
            (self.look_up(OffsetAt::Earliest).await?, self.look_up(OffsetAt::Latest).await?);
        // An offset past the end means that the log has lost records. Commits never move backwards,
        // so only a reset of the group's offset can repair that.
        if next >= start {
            return Err(error);
        }
        let resumed = if policy == OutOfRange::Earliest { start } else { end };
        let detail = format_args!("skipping from offset {next} to {resumed}");
        self.source.reporter.report_in(&self.name, EventKind::RecordsSkipped, detail);
        (self.next, self.epoch) = (Some(resumed), None);
        self.sink.advance(end, resumed.into());
        Ok(())
    }

    async fn look_up(&mut self, at: OffsetAt) -> Result<Offset, ReadError> {
        let admin =
            Admin::new(Arc::clone(&self.source.cluster)).isolation(self.source.config.isolation);
        let listed = admin.list_offsets([(self.name.clone(), at)]).await.remove(0).1;
        listed.map(|listed| listed.offset).map_err(|error| self.client(error))
    }

    /// Converts the gRPC status that ended a fetch stream to a `Failure`, which decides whether the
    /// fetcher retries.
    pub(super) fn ended(&self, address: &str, status: &tonic::Status) -> Failure {
        let error = Error::from_status(address, status);
        match (&error, error.code()) {
            (_, Some(ErrorCode::OffsetOutOfRange)) if self.may_skip_ahead && !self.has_started => {
                Failure::Moved
            }
            (Error::Refused(rejection), Some(ErrorCode::OffsetOutOfRange)) => {
                Failure::Final(ReadError::OffsetOutOfRange {
                    partition: self.name.clone(),
                    offset: self.next,
                    message: rejection.message.clone(),
                })
            }
            // The leader's copy is corrupt. Retry while it is repaired from another replica.
            (Error::Refused(rejection), Some(ErrorCode::CorruptMessage)) if rejection.retriable => {
                Failure::Interrupted(error)
            }
            // The broker does not know the topic, but its metadata may just be stale. Retry: the
            // next metadata refresh shows whether the topic was really deleted.
            (_, Some(ErrorCode::UnknownTopicOrPartition | ErrorCode::UnknownTopicId)) => {
                self.source.cluster.metadata().mark_topic_suspect(&self.name.topic, &self.topic_id);
                Failure::Interrupted(error)
            }
            _ if error.is_retriable() => Failure::Interrupted(error),
            _ => Failure::Final(self.client(error)),
        }
    }
}
