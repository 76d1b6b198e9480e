//! One fetch from one source broker, and the appends that follow it.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{FutureExt, join_all};
use tidelog_core::Error;
use tidelog_core::features::Internals;
use tidelog_types::ErrorCode;
use tidelog_types::batch::BATCH_BYTES_MAX;
use tokio::time::{sleep, sleep_until, timeout};

use super::cursor::{Cursor, Position};
use crate::MirrorRuntime;
use crate::link::Link;
use crate::source::{Connection, FetchSession, Fetched, Located, Wanted, fetch};

const PARTITION_BYTES_MAX: usize = 4 << 20;
/// The limit while a partition only checks its last record. The first batch of a response may
/// exceed it.
const ANCHOR_BYTES_MAX: usize = 64 << 10;
/// How long one partition's writes may hold up the others.
const WRITE_TIMEOUT: Duration = Duration::from_secs(15);

/// The partitions and the connection of one round.
#[derive(Debug)]
pub(super) struct Round {
    pub(super) link: Arc<Link>,
    pub(super) address: String,
    pub(super) connection: Option<(Connection, FetchSession)>,
    pub(super) cursors: Vec<(Cursor, Located)>,
    pub(super) bytes_max: usize,
}

impl Round {
    pub(super) async fn run(mut self) -> Self {
        if let Some(throttle) = &self.link.core.runtime::<MirrorRuntime>().throttle {
            sleep_until(throttle.free_at()).await;
        }
        if let Err(error) = self.fetch_and_append().await {
            self.fail(error).await;
        }
        self
    }

    async fn fetch_and_append(&mut self) -> Result<(), Error> {
        let link = &*self.link;
        let known = self.connection.take();
        let known =
            known.and_then(|(connection, session)| Some((connection.into_reusable()?, session)));
        let (mut connection, mut session) = match known {
            Some(known) => known,
            None => {
                self.cursors.iter_mut().for_each(|(cursor, _)| cursor.confirmed_by = None);
                (link.source.connect(&link.core, &self.address).await?, FetchSession::default())
            }
        };
        // A full response leaves out the last partitions, so they come first the next time. Within a
        // session, the source's broker does the same.
        self.cursors.sort_by_key(|(cursor, _)| cursor.served);
        let mut ready = Vec::new();
        for (cursor, at) in &mut self.cursors {
            match cursor.position(at.clone()).await {
                Ok(position) => ready.push((cursor, position)),
                Err(error) => cursor.finish(Err(error)),
            }
        }
        let wanted = Vec::from_iter(ready.iter().map(|(_, position)| wanted(position)));
        let sent = link.core.now();
        let mut response =
            fetch(&mut connection, Some(&mut session), &wanted, self.bytes_max).await?;
        self.connection = Some((connection, session));
        let mut steps = Vec::new();
        let bytes: usize = response.partitions.iter().flatten().map(Fetched::bytes).sum();
        let had_room = response.throttle.is_zero() && bytes < self.bytes_max / 2;
        for ((cursor, mut position), fetched) in
            ready.into_iter().zip(response.partitions.drain(..))
        {
            (position.had_room, position.sent) = (had_room, sent);
            let step = async move {
                // A fetch of the anchor does not reach the next batch.
                cursor.is_alone &= position.anchor.is_some();
                let outcome =
                    in_time(async { cursor.advance(link, position, fetched?).await }).await;
                cursor.finish(outcome);
            };
            steps.push(step.boxed());
        }
        join_all(steps).await;
        let throttle = response.throttle;
        drop(response);
        if !throttle.is_zero() {
            sleep(throttle).await;
        }
        Ok(())
    }

    async fn fail(&mut self, mut error: Error) {
        let is_too_large = error.error_code() == Ok(ErrorCode::MessageTooLarge);
        if let (true, [(cursor, _)]) = (is_too_large, &self.cursors[..]) {
            let offset = cursor.partition.watermarks().progress.high_watermark;
            let reason = format!(
                "cannot copy the source's batch at offset {offset}: it has more than {BATCH_BYTES_MAX} bytes"
            );
            error = in_time(cursor.stop(&self.link, reason)).await.err().unwrap_or(error);
        }
        for (cursor, _) in &mut self.cursors {
            cursor.is_alone = is_too_large;
            cursor.finish(Err(error.clone()));
        }
    }
}

fn wanted(position: &Position) -> Wanted<'_> {
    let bytes_max = if position.anchor.is_some() { ANCHOR_BYTES_MAX } else { PARTITION_BYTES_MAX };
    Wanted { at: &position.at, from: position.fetch_offset(), bytes_max }
}

/// Limits a step that writes to a partition.
pub(super) async fn in_time(step: impl Future<Output = Result<(), Error>>) -> Result<(), Error> {
    let timed_out =
        |_| Err(Error::new(ErrorCode::RequestTimedOut, "timed out writing to the partition"));
    timeout(WRITE_TIMEOUT, step).await.unwrap_or_else(timed_out)
}
