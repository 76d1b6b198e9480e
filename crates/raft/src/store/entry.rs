//! Conversions between openraft's entries and the log's.

use std::io;

use openraft::EntryPayload;
use smallvec::SmallVec;
use tidelog_log::{self as log, Kind};
use tidelog_types::Timestamp;

use super::membership_codec;
use crate::config::{Entry, Payload, Proposal, Records};

/// Converts an openraft entry to the form that the log appends. Its record batches must be in
/// memory, as they are in an entry that was just proposed or received from the leader.
pub(crate) fn into_new(entry: Entry) -> io::Result<log::NewEntry> {
    let position = entry.position();
    let expect_chain = entry.expect_chain;
    let new = |kind, append_time, ordinal, body| log::NewEntry {
        position,
        kind,
        append_time,
        ordinal,
        body,
        expect_chain,
        original: None,
    };
    Ok(match entry.payload {
        // No-op and membership entries have no time of their own, so pass zero. The log never lets
        // append times decrease, so they get the previous entry's time.
        EntryPayload::Blank => new(Kind::Blank, Timestamp(0), 0, SmallVec::new()),
        EntryPayload::Membership(members) => new(
            Kind::Membership,
            Timestamp(0),
            0,
            SmallVec::from([membership_codec::encode(&members)]),
        ),
        EntryPayload::Normal(Proposal::Command { append_time, body }) => {
            new(Kind::Command, append_time, 0, SmallVec::from([body]))
        }
        EntryPayload::Normal(Proposal::Records(records)) => {
            let body = records.body.load().map_err(io::Error::other)?;
            let entry = new(Kind::Records, records.append_time, records.ordinal, body);
            log::NewEntry { original: records.original, ..entry }
        }
    })
}

/// Converts an entry from the log. Record batches are not loaded. Other bodies are small and needed
/// immediately, so they are loaded, which may read the disk.
pub(crate) fn from_log(stored: log::Entry) -> io::Result<Entry> {
    let header = stored.header;
    let payload: Payload = match header.kind {
        Kind::Blank => EntryPayload::Blank,
        Kind::Membership => {
            let body = single(&stored.body)?;
            EntryPayload::Membership(membership_codec::decode(&body).map_err(io::Error::other)?)
        }
        Kind::Command => EntryPayload::Normal(Proposal::Command {
            append_time: header.append_time,
            body: single(&stored.body)?,
        }),
        Kind::Records => EntryPayload::Normal(Proposal::Records(Records {
            append_time: header.append_time,
            ordinal: header.ordinal,
            batches: stored.batches,
            body: stored.body,
            original: stored.original,
        })),
    };
    let mut entry = Entry::at(header.position, payload);
    entry.expect_chain = Some(header.chain);
    entry.header = Some(header);
    Ok(entry)
}

fn single(body: &log::Body) -> io::Result<bytes::Bytes> {
    let mut parts = body.load().map_err(io::Error::other)?;
    Ok(parts.pop().unwrap_or_default())
}
