//! Readers for consumers that name their rack (KIP-392).
//!
//! The leader resolves the start position, and names a follower in that rack. The follower responds
//! to every problem with `NOT_LEADER_OR_FOLLOWER`, which sends the consumer back to the leader. So
//! only the leader reports an offset as out of range.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use tidelog_types::transaction::Isolation;
use tidelog_types::{BrokerId, Offset, RaftGroupId};
use tokio::time::sleep;

use super::Reader;
use crate::auth::{Operation, Resource};
use crate::cluster::Cluster;
use crate::cluster::hosted::can_serve;
use crate::partition::{read_replica, serves_as_follower, serving_follower};
use crate::request::PartitionRef;
use crate::security::call_limits::Class;
use crate::{Error, Session};

/// How often a waiting reader on a follower checks that the follower still hears from its leader.
const RECHECK_INTERVAL: Duration = Duration::from_secs(1);

impl Session {
    /// Like [`Session::reader`], on a follower in `rack`.
    ///
    /// # Errors
    /// If the caller is not authorized, or this broker has no such follower that is up to date.
    pub fn follower_reader(
        &self,
        at: PartitionRef<'_>,
        rack: &Arc<str>,
        offset: i64,
        isolation: Isolation,
    ) -> Result<Reader, Error> {
        let reader = self.open_follower(at, rack, offset, isolation)?;
        Ok(Reader { _permit: Some(self.admit(Class::Reader)?), ..reader })
    }

    /// Like [`Session::polling_reader`], on a follower in `rack`. Any leader epoch is accepted,
    /// because committed records are the same in all.
    ///
    /// # Errors
    /// As for [`Session::follower_reader`].
    pub fn polling_follower_reader(
        &self,
        at: PartitionRef<'_>,
        rack: &Arc<str>,
        offset: i64,
        isolation: Isolation,
    ) -> Result<Reader, Error> {
        let reader = self.open_follower(at, rack, offset, isolation)?.short_lived();
        Ok(Reader { client_filters: true, ..reader })
    }

    fn open_follower(
        &self,
        at: PartitionRef<'_>,
        rack: &Arc<str>,
        offset: i64,
        isolation: Isolation,
    ) -> Result<Reader, Error> {
        self.authorize(Operation::Read, Resource::Topic(at.topic))?;
        let cluster = self.core.cluster()?;
        let group = cluster.find(at.topic, at.partition, at.topic_id)?;
        Reader::on_follower(self, &cluster, group, rack, offset, isolation)
            .ok_or_else(|| cluster.not_leader(group))
    }
}

impl Reader {
    pub(in crate::fetch) fn on_follower(
        session: &Session,
        cluster: &Arc<Cluster>,
        group: RaftGroupId,
        rack: &Arc<str>,
        offset: i64,
        isolation: Isolation,
    ) -> Option<Self> {
        let next = Offset::from_wire(offset)?;
        let serving = serving_follower(cluster, group, rack, next)?;
        let view = serving.partition().watermarks();
        let reader = Self::at(session, Arc::clone(cluster), serving, isolation, view, next);
        Some(Self { follower_in: Some(Arc::clone(rack)), ..reader })
    }

    /// The follower at which a consumer in `rack` should continue, with its address on the caller's
    /// listener. `None` if the consumer should stay here.
    #[must_use]
    pub fn read_replica(&self, rack: &str) -> Option<(BrokerId, String)> {
        if rack.is_empty() || self.follower_in.is_some() {
            return None;
        }
        read_replica(&self.cluster, &self.log.partition, rack, &self.session.listener())
    }

    /// Whether the replica still has the role in which the reader was opened.
    pub(super) fn is_served(&mut self) -> bool {
        let leadership = *self.leadership.borrow_and_update();
        match &self.follower_in {
            Some(rack) => serves_as_follower(&self.cluster, &self.log.partition, rack, self.next),
            None => can_serve(&leadership),
        }
    }

    /// Returns the error of a read as the consumer should see it.
    pub(super) fn for_consumer(&self, error: Error) -> Error {
        if self.follower_in.is_some() { self.cluster.not_leader(self.replica.group) } else { error }
    }

    /// Completes when a waiting reader must call [`Reader::is_served`], because a follower gets no
    /// notice when its leader falls silent.
    pub(super) fn recheck_due(&self) -> impl Future<Output = ()> + Send + use<> {
        // The timer is boxed, because it would enlarge every idle partition of a fetch session.
        let timer = self.follower_in.is_some().then(|| Box::pin(sleep(RECHECK_INTERVAL)));
        async move {
            match timer {
                Some(timer) => timer.await,
                None => pending().await,
            }
        }
    }
}
