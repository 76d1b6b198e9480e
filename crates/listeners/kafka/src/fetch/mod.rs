//! `Fetch`: a long poll over many partitions.
//!
//! The request or its [`session`] says which partitions to read. The [`poll`] opens a [`slot`] on
//! each, and fills the slots until there is enough for a [`response`].

mod poll;
mod response;
mod session;
mod slot;

use tidelog_kafka_wire::messages::{FetchRequest, FetchResponse};
use tidelog_listener::Reservation;

use self::poll::Poll;
pub(crate) use self::session::FetchSessionSlot;
use self::session::{Fetch, FetchSession};
use crate::Context;

/// Handles a `Fetch` request. Also returns the memory reserved for the fetched batches, which the
/// caller must hold until the response has been sent.
pub(crate) async fn fetch(
    cx: &Context,
    request: FetchRequest,
) -> (FetchResponse, Vec<Reservation>) {
    let mut poll = Poll::new(&request);
    let session = match cx.fetch_session.take(cx, &request) {
        Ok(Fetch::Full) => {
            poll.run_full(cx, &request).await;
            FetchSession::open(cx, &request, &poll.slots)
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
    // After a denial, the next request finds no session, and the client falls back to full fetches.
    if let Some(session) = session.filter(|_| !poll.slots.iter().any(|slot| slot.is_denied(cx))) {
        cx.fetch_session.put(session);
    }
    (response::respond(cx, session_id, poll.slots), poll.memory)
}

/// A size or duration from a request, where a negative one counts as 0.
fn size(value: i32) -> usize {
    usize::try_from(value).unwrap_or(0)
}
