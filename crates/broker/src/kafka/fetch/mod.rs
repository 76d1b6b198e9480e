//! `Fetch`: a long poll over many partitions.
//!
//! The request or its [`session`] says which partitions to read. The [`poll`] opens a [`slot`] on
//! each, and fills the slots until there is enough for a [`response`].

mod poll;
mod response;
mod session;
mod slot;

use tidelog_core::Reservation;
use tidelog_kafka::messages::{FetchRequest, FetchResponse};

use self::poll::Poll;
use self::session::Fetch;
pub(super) use self::session::FetchSessionSlot;
use super::Context;

/// Handles a `Fetch` request. Also returns the memory reserved for the fetched batches, which the
/// caller must hold until the response has been sent.
pub(super) async fn fetch(
    cx: &Context,
    request: FetchRequest,
) -> (FetchResponse, Vec<Reservation>) {
    let mut poll = Poll::new(&request);
    let session = match cx.fetch_session.take(cx, &request) {
        Ok(Fetch::Full(session)) => {
            poll.run_full(cx, &request).await;
            // Keep no session if every partition failed, for example because of the ACLs.
            let mut session = session.filter(|_| poll.slots.iter().any(|slot| slot.reader.is_ok()));
            if let Some(session) = &mut session {
                poll.slots.iter().for_each(|slot| _ = session.settle(slot));
            }
            session
        }
        Ok(Fetch::Incremental(mut session)) => {
            poll.run_incremental(cx, &mut session).await;
            poll.slots.retain(|slot| session.settle(slot));
            // List each topic only once.
            poll.slots.sort_unstable_by(|a, b| a.key.cmp(&b.key));
            Some(session)
        }
        Err(error_code) => return (FetchResponse { error_code, ..Default::default() }, Vec::new()),
    };
    let session_id = session.as_ref().map_or(0, |session| session.id);
    if let Some(session) = session {
        cx.fetch_session.put(session);
    }
    (response::respond(cx, session_id, poll.slots), poll.memory)
}

/// A size or duration from a request, where a negative one counts as 0.
fn size(value: i32) -> usize {
    usize::try_from(value).unwrap_or(0)
}
