//! Waits until a read may have another result.

use futures_util::FutureExt;
use futures_util::future::OptionFuture;
use tidelog_raft::{Leadership, Watermarks};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout_at};

use super::{AccessWatch, Reader};
use crate::{Error, Session};

impl Reader {
    /// Waits until another [`Reader::read`] may have a different result, at most until `deadline`.
    /// Cancel safe, so a front end can wait on many readers.
    ///
    /// # Errors
    /// If the replica was removed from this broker.
    pub async fn changed(&mut self, deadline: Instant) -> Result<(), Error> {
        let deadline = self.held_until.map_or(deadline, |until| until.min(deadline));
        let recheck = self.next_attempt();
        let Self { session, leadership, access, changes, .. } = self;
        let changed = any_change(session, leadership, access, changes, recheck);
        let changed = timeout_at(deadline, changed).await.unwrap_or(Ok(()));
        changed.map_err(|_| self.cluster.not_leader(self.replica.group))
    }

    /// Completes once the partition or the caller's access has changed since the last read. Unlike
    /// the reader, the future does not keep the replica's files open.
    pub fn next_change(&self) -> impl Future<Output = ()> + Send + use<> {
        let session = self.session.clone();
        let mut leadership = self.leadership.clone();
        let mut access = self.access.clone();
        let mut changes = self.changes.clone();
        let recheck = self.recheck_due();
        async move {
            _ = any_change(&session, &mut leadership, &mut access, &mut changes, recheck).await
        }
    }

    /// Waits until there are records or `deadline` passes. If disk reads are being throttled, also
    /// waits until the next read is allowed.
    pub(in crate::fetch) async fn wait_for_records(&mut self, deadline: Instant) {
        self.refresh();
        // A timeout is not an error: the read is just empty.
        while !self.is_behind() {
            let recheck = self.recheck_due();
            let keeps_waiting = tokio::select! {
                biased;
                changed = timeout_at(deadline, self.changes.changed()) => matches!(changed, Ok(Ok(()))),
                () = recheck => self.is_served(),
            };
            if !keeps_waiting {
                break;
            }
            self.refresh();
        }
        if let Some(until) = self.log.throttled_until(self.next) {
            sleep_until(until).await;
        }
        self.refresh();
    }

    /// Completes when the awaited download has ended, or else when a follower must check that it may
    /// still serve.
    fn next_attempt(&self) -> impl Future<Output = ()> + Send + use<> {
        if self.awaits_download {
            OptionFuture::from(self.log.partition.download(self.next)).map(drop).left_future()
        } else {
            self.recheck_due().right_future()
        }
    }
}

/// Waits for anything that can change the result of a read. Fails if the replica was removed.
async fn any_change(
    session: &Session,
    leadership: &mut watch::Receiver<Leadership>,
    access: &mut AccessWatch,
    watermarks: &mut watch::Receiver<Watermarks>,
    recheck: impl Future<Output = ()>,
) -> Result<(), watch::error::RecvError> {
    tokio::select! {
        biased;
        changed = leadership.changed() => changed,
        () = session.stopped() => Ok(()),
        () = access.changed(session) => Ok(()),
        changed = watermarks.changed() => changed,
        () = recheck => Ok(()),
    }
}
