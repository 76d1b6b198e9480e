//! `VerifyMirror`: compares one fetch from the source with the same offsets of the copy. It runs on the
//! partition's leader, because only brokers have the source's credentials.

use std::collections::VecDeque;
use std::ops::Range;
use std::time::Duration;

use futures_util::FutureExt;
use tidelog_proto::v1::{VerifyMirrorRequest, VerifyMirrorResponse};
use tidelog_raft::Partition;
use tidelog_types::transaction::Isolation;
use tidelog_types::{ErrorCode, Offset, RaftGroupId};
use tokio::time::{Instant, sleep};

use super::{begin, select};
use crate::cluster::route::{Policy, Repeat, is_temporary};
use crate::mirror::link::Link;
use crate::mirror::records::{Digest, Page, digests};
use crate::mirror::source::{Fetched, Wanted, failed, fetch};
use crate::partition::{LogReader, is_visible, led_partition, wait_until_readable};
use crate::{Error, Session};

const PAGE_BYTES: usize = 4 << 20;
const TIMEOUT: Duration = Duration::from_secs(120);

const TO_LEADER: Policy<'static> = Policy {
    repeat: Repeat::Read,
    attempt_timeout: None,
    // Retention can delete the local records during the comparison.
    is_transient: &|error| {
        is_temporary(error) || error.error_code() == Ok(ErrorCode::OffsetOutOfRange)
    },
    no_response: ErrorCode::LeaderNotAvailable,
};

pub(crate) async fn verify(
    session: &Session,
    request: VerifyMirrorRequest,
) -> Result<VerifyMirrorResponse, Error> {
    let cluster = begin(session, &request.name).await?;
    select(&cluster.machine(), &request.name, std::slice::from_ref(&request.topic))?;
    let group = cluster.find(&request.topic, request.partition, "")?;
    let call = session.leader_call(&cluster, group, TO_LEADER, Instant::now() + TIMEOUT);
    call.send_or(&request, || on_leader(session, group, &request).boxed()).await
}

async fn on_leader(
    session: &Session,
    group: RaftGroupId,
    request: &VerifyMirrorRequest,
) -> Result<VerifyMirrorResponse, Error> {
    let link = Link::open(&session.core, &request.name).await?;
    let partition = led_partition(&link.cluster, group)?;
    let progress = partition.watermarks().progress;
    let wanted = Range::<Offset>::from(request.offsets.unwrap_or_default());
    let from = wanted.start.max(progress.log_start);
    let end = wanted.end.min(progress.high_watermark);
    let skip_to =
        |next: Offset| VerifyMirrorResponse { next_offset: next.to_wire(), ..Default::default() };
    let lacks = || VerifyMirrorResponse {
        difference: format!("the source's log ends before offset {end}"),
        ..skip_to(from)
    };
    if from >= end {
        return Ok(skip_to(wanted.end));
    }
    let page = match fetch_from(&link, group, &request.topic, from).await? {
        Fetched::Data(data) if data.high_watermark > from.to_wire() => {
            Page::of(&link.core, data, from, link.source.origin()).await?
        }
        Fetched::OutOfRange { log_start } if log_start > from => return Ok(skip_to(log_start)),
        _ => return Ok(lacks()),
    };
    if page.next == from {
        return Err(failed(
            page.defect
                .unwrap_or_else(|| format!("the source returns no records at offset {from}")),
        ));
    }
    let end = end.min(page.next);
    let mut comparison = Comparison {
        theirs: page.digests_below(&link.core, end).await?.into(),
        source_has_holes: page.has_holes,
        partition: &partition,
        result: skip_to(end),
    };
    comparison.read_copy(&link, from..end).await?;
    Ok(comparison.result)
}

async fn fetch_from(
    link: &Link,
    group: RaftGroupId,
    topic: &str,
    from: Offset,
) -> Result<Fetched, Error> {
    let source_id =
        link.cluster.machine().mirrors().mode(group.topic).map_or(0, |mode| mode.source_id);
    let at = link.layout(Some(vec![topic.to_owned()])).await?.locate(
        topic,
        source_id,
        group.partition.0,
    )?;
    let mut connection = link.source.connect(&link.core, &at.address).await?;
    let mut response =
        fetch(&mut connection, &[Wanted { at: &at, from, bytes_max: PAGE_BYTES }], PAGE_BYTES)
            .await?;
    link.source.release(connection);
    sleep(response.throttle).await;
    response.partitions.pop().expect("one partition was fetched")
}

/// Walks through the records of both clusters in offset order.
struct Comparison<'a> {
    theirs: VecDeque<Digest>,
    source_has_holes: bool,
    partition: &'a Partition,
    result: VerifyMirrorResponse,
}

impl Comparison<'_> {
    async fn read_copy(&mut self, link: &Link, offsets: Range<Offset>) -> Result<(), Error> {
        wait_until_readable(self.partition, offsets.end).await?;
        let mut reader = LogReader::new(self.partition.clone(), Isolation::ReadCommitted);
        let mut next = offsets.start;
        while next < offsets.end {
            let read = reader.read(&link.core, next, PAGE_BYTES / 16).await?;
            next = read.batches.last().map_or(offsets.end, |last| last.next_offset());
            for batch in read.batches {
                if is_visible(&batch, &read.aborted) {
                    let ours = digests(&link.core, vec![batch]).await?.into_iter();
                    ours.filter(|ours| offsets.contains(&ours.offset))
                        .for_each(|ours| self.compare(ours));
                }
            }
        }
        self.pass_theirs_below(offsets.end);
        Ok(())
    }

    fn compare(&mut self, ours: Digest) {
        self.pass_theirs_below(ours.offset);
        match self.theirs.front().filter(|theirs| theirs.offset == ours.offset).copied() {
            Some(theirs) => {
                self.theirs.pop_front();
                if theirs == ours {
                    self.result.equal += 1
                } else {
                    self.differ(ours.offset, "has different records in the two clusters")
                }
            }
            None if self.source_has_holes => self.result.one_sided += 1,
            None => self.differ(ours.offset, "has a record only in the copy"),
        }
    }

    /// Accounts for the source's records that the copy lacks.
    fn pass_theirs_below(&mut self, end: Offset) {
        while let Some(offset) =
            self.theirs.front().map(|theirs| theirs.offset).filter(|offset| *offset < end)
        {
            self.theirs.pop_front();
            let compacted_end = self.partition.watermarks().progress.compaction.to;
            let writes = self.partition.write_state();
            let is_in_failover_gap =
                offset < writes.mirrored_from && writes.gaps.records_in(offset..offset.next()) == 0;
            if offset < compacted_end || is_in_failover_gap {
                self.result.one_sided += 1;
            } else {
                self.differ(offset, "has a record only at the source");
            }
        }
    }

    fn differ(&mut self, offset: Offset, how: &str) {
        if self.result.difference.is_empty() {
            self.result.difference = format!("offset {offset} {how}");
        }
    }
}
