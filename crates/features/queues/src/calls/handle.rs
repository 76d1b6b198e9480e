//! The operations on one existing queue.

use std::sync::Arc;

use futures_util::future::{BoxFuture, FutureExt, ready, try_join_all};
use prost::Message;
use tidelog_core::clients::Consumer;
use tidelog_core::config::AuthorizationMode;
use tidelog_core::features::Internals;
use tidelog_core::request::{at_most, invalid};
use tidelog_core::security::audit::changes::Change;
use tidelog_core::security::call_limits::Class;
use tidelog_core::security::permit::{Permit, Route};
use tidelog_core::{Error, limits};
use tidelog_proto::v1::dispatch_request::Operation;
use tidelog_proto::v1::offset_spec::Spec;
use tidelog_proto::v1::{
    InspectOperation, OffsetSpec, QueueDelivery, QueuePartition, Receipt, Record,
};
use tidelog_types::queue::{DELAY_MAX, LEASE_MAX, RECORDS_PER_CALL_MAX};
use tidelog_types::user::QuotaKey;
use tidelog_types::{ErrorCode, TopicName};
use tokio::time::Instant;
use tracing::info;

use super::{Access, Queues, Response};
use crate::headers::{UNVERIFIED, has_routing_keys};
use crate::relay::publisher::publish;
use crate::relay::receive::{outdated, receive, settle_and_lease};
use crate::relay::{Target, incoming, settle};
use crate::{Action, Queue, ReceiveOptions, SettleOutcome, set_header};

/// Resolves to the partition and the offset of a record, once it is on disk at a quorum.
pub type PendingSend = BoxFuture<'static, Result<(u32, i64), Error>>;

/// A caller's access to one queue. Each operation authorizes the caller again. Cloning is cheap.
#[derive(Clone, Debug)]
pub struct QueueHandle {
    pub(super) queues: Queues,
    /// The queue's partition 0.
    pub(super) target: Target,
    topic: TopicName,
}

impl QueueHandle {
    pub(super) fn new(queues: &Queues, queue: &Arc<Queue>) -> Result<Self, Error> {
        let (core, cluster) = (Arc::clone(&queues.session.core), queues.session.core.cluster()?);
        let topic = cluster.machine().topic(queue.topic).map(|topic| topic.name.clone());
        let topic = topic
            .ok_or_else(|| Error::new(ErrorCode::ResourceNotFound, "the queue was deleted"))?;
        let target = Target {
            core,
            cluster,
            queue: Arc::clone(queue),
            partition: 0,
            account: Arc::clone(queues.session.account()),
        };
        Ok(Self { queues: queues.clone(), target, topic })
    }

    /// The queue's definition when it was looked up.
    #[must_use]
    pub fn queue(&self) -> &Queue {
        &self.target.queue
    }

    /// The name of the queue's topic.
    #[must_use]
    pub fn topic(&self) -> &str {
        self.topic.as_str()
    }

    /// The topic's current number of partitions.
    #[must_use]
    pub fn partitions(&self) -> u32 {
        self.target
            .cluster
            .machine()
            .topic(self.queue().topic)
            .map_or(1, |it| it.partitions.len() as u32)
    }

    /// Queues a record behind the caller's earlier ones. Waits while the caller is above its quota, or
    /// the partition has too many records queued.
    #[inline(never)]
    pub fn send(&self, record: Record) -> BoxFuture<'_, PendingSend> {
        self.enqueue(self.permit(Route::Direct), || self.accept(record)).boxed()
    }

    /// Why the topic can delete unfinished records of the queue, if it can.
    #[must_use]
    pub fn unprotected_reason(&self) -> Option<&'static str> {
        self.target.cluster.machine().unprotected_reason(self.queue())
    }

    /// Whether a claim about a record's sender counts only with the header `tidelog-verified-user`.
    /// Without ACLs, any client may use any name.
    #[must_use]
    pub fn verifies_senders(&self) -> bool {
        self.target.core.authorization() != AuthorizationMode::Off
    }

    /// Leases records, all from one partition. The result is empty if the wait has ended.
    #[inline(never)]
    pub fn receive(&self, options: ReceiveOptions) -> Response<'_, Vec<QueueDelivery>> {
        Box::pin(async move {
            let _permit = self.queues.session.admit(Class::Group)?;
            self.receive_unlimited(options).await
        })
    }

    /// Like [`QueueHandle::receive`], from the given partitions of several queues. Also returns the
    /// index of the one that had records.
    #[inline(never)]
    pub fn receive_any(
        sources: &[(Self, u32)],
        options: ReceiveOptions,
    ) -> Response<'_, Option<(usize, Vec<QueueDelivery>)>> {
        Box::pin(async move {
            let Some((first, _)) = sources.first() else { return Ok(None) };
            let _permit = first.queues.session.admit(Class::Group)?;
            let targets = sources.iter().map(|(it, partition)| it.partition(*partition));
            let targets = targets.collect::<Result<Vec<_>, _>>()?;
            let authorize = || sources.iter().try_for_each(|(it, _)| it.authorize(Access::Work));
            first.receive_from(&targets, options, authorize).await
        })
    }

    /// Settles records, and returns one outcome for each.
    #[inline(never)]
    pub fn settle<'a>(
        &'a self,
        settlements: &'a [(Receipt, Action)],
    ) -> Response<'a, Vec<SettleOutcome>> {
        Box::pin(async move { Ok(self.settle_and_receive(settlements, 0).await?.0) })
    }

    /// Like [`QueueHandle::settle`], and leases up to `records_max` ready records if one write can do
    /// both.
    pub(super) async fn settle_and_receive(
        &self,
        settlements: &[(Receipt, Action)],
        records_max: usize,
    ) -> Result<(Vec<SettleOutcome>, Vec<QueueDelivery>), Error> {
        self.authorize(Access::Work)?;
        let _permit = self.queues.session.admit(Class::Group)?;
        for (receipt, action) in settlements {
            self.partition(receipt.partition)?;
            check_action(action)?;
        }
        if records_max > 0 && self.can_lease_with_settlements() {
            let options = ReceiveOptions { records_max, ..ReceiveOptions::default() };
            return self.settle_and_lease_unchecked(settlements, options).await;
        }
        let deadline = Instant::now() + limits::QUEUE_TIMEOUT;
        let outcomes = settle::settle(&self.target, settlements, deadline).await;
        Ok((outcomes.into_iter().collect::<Result<_, _>>()?, Vec::new()))
    }

    /// Whether a lease may share a write with settlements. With several partitions, the next lease
    /// must be free to go to another one. Settlements must not wait for a quota.
    pub(super) fn can_lease_with_settlements(&self) -> bool {
        self.partitions() == 1 && self.queues.session.quota_delay(QuotaKey::FetchRate).is_zero()
    }

    /// Settles records of partition 0, and leases its ready records.
    pub(super) async fn settle_and_lease(
        &self,
        settlements: &[(Receipt, Action)],
        options: ReceiveOptions,
    ) -> Result<(Vec<SettleOutcome>, Vec<QueueDelivery>), Error> {
        self.authorize(Access::Work)?;
        self.settle_and_lease_unchecked(settlements, options).await
    }

    async fn settle_and_lease_unchecked(
        &self,
        settlements: &[(Receipt, Action)],
        options: ReceiveOptions,
    ) -> Result<(Vec<SettleOutcome>, Vec<QueueDelivery>), Error> {
        let session = &self.queues.session;
        session.touch_consumer(worker_of(self.queue()));
        let (outcomes, deliveries) = settle_and_lease(&self.target, settlements, options).await?;
        session.charge(QuotaKey::FetchRate, deliveries.iter().map(Message::encoded_len).sum());
        Ok((outcomes, deliveries))
    }

    /// Returns the progress in each partition. With `touch`, this counts as a use of a queue that
    /// expires when it is unused.
    #[inline(never)]
    pub fn progress(&self, touch: bool) -> Response<'_, Vec<QueuePartition>> {
        Box::pin(async move {
            self.authorize(Access::Describe)?;
            self.inspect(touch).await
        })
    }

    /// Finishes all ready and delayed records, and returns their number.
    #[inline(never)]
    pub fn purge(&self) -> Response<'_, u64> {
        Box::pin(async move {
            self.authorize(Access::Work)?;
            let purge = |target: Target| async move { target.purge().await };
            let change = Change::new("PurgeQueue", "Queue", &self.queue().name, "");
            let purged = try_join_all(self.targets().into_iter().map(purge));
            let purged: u64 = self.queues.session.audited([change], purged).await?.iter().sum();
            info!(queue = %self.queue().name, purged, "purged a queue");
            Ok(purged)
        })
    }

    /// Makes exactly the records from `to` on unfinished, in one partition or in all.
    #[inline(never)]
    pub fn seek(&self, partition: Option<u32>, to: Spec) -> Response<'_, ()> {
        Box::pin(async move {
            self.authorize(Access::Work)?;
            let targets = partition.map_or_else(
                || Ok(self.targets()),
                |it| Ok::<_, Error>(vec![self.partition(it)?]),
            )?;
            if matches!(to, Spec::Offset(_)) && targets.len() > 1 {
                return Err(invalid("an offset belongs to one partition: name that partition"));
            }
            let operation = Operation::Seek(OffsetSpec { spec: Some(to) }.encode_to_vec().into());
            let detail = format!("partition={partition:?} to={to:?}");
            let change = Change::new("SeekQueue", "Queue", &self.queue().name, &detail);
            let calls: Vec<_> =
                targets.iter().map(|target| target.call(operation.clone())).collect();
            self.queues.session.audited([change], try_join_all(calls)).await?;
            info!(queue = %self.queue().name, detail, "moved a queue");
            Ok(())
        })
    }

    /// Deletes the queue.
    #[inline(never)]
    pub fn delete(&self) -> Response<'_, ()> {
        Box::pin(async move {
            // A connection needs no permission to delete what ends with it anyway.
            let caller = self.queues.connection.as_ref().map(|connection| connection.owner);
            if caller.is_none() || caller != self.queue().owner {
                self.authorize(Access::Delete)?;
            }
            self.queues.delete_unchecked(self.queue()).await
        })
    }

    /// Checks that the caller has `access`.
    ///
    /// # Errors
    /// If a permission is missing, or another connection owns the queue.
    pub fn authorize(&self, access: Access) -> Result<(), Error> {
        let queue = self.queue();
        self.queues.authorize(access, self.topic(), queue.group.as_str(), queue.owns_topic)?;
        self.queues.check_owner(queue, access)
    }

    pub(super) async fn inspect(&self, touch: bool) -> Result<Vec<QueuePartition>, Error> {
        let request = InspectOperation { touch, ..InspectOperation::default() };
        let inspect = |target: Target| async move { target.inspect(request).await };
        try_join_all(self.targets().into_iter().map(inspect)).await
    }

    /// Authorizes the caller to write to the queue's topic.
    pub(super) fn permit(&self, route: Route) -> Result<Permit<'_>, Error> {
        Permit::obtain(&self.queues.session, self.topic(), route)
    }

    /// Checks the size and the headers of a record from the caller.
    pub(super) fn accept(&self, record: Record) -> Result<Record, Error> {
        incoming::check_size(&self.target.cluster.machine(), self.queue(), &record)?;
        self.accept_headers(record)
    }

    /// Like [`QueueHandle::accept`], for a record that an exchange has routed by its routing keys.
    pub(super) fn accept_routed(&self, mut record: Record) -> Result<Record, Error> {
        let machine = self.target.cluster.machine();
        incoming::check_size(&machine, self.queue(), &record)?;
        incoming::accept_headers(&self.queues.session, &mut record).map(|()| record)
    }

    /// Checks only the headers. A redrive uses this, because a dead letter may be larger than a new
    /// record may be.
    pub(super) fn accept_headers(&self, mut record: Record) -> Result<Record, Error> {
        if self.verifies_senders() && has_routing_keys(&record) {
            set_header(&mut record, UNVERIFIED, "true");
        }
        incoming::accept_headers(&self.queues.session, &mut record).map(|()| record)
    }

    /// Queues the record that `accept` returns, which runs only with a permit. The result reports
    /// the first error, whichever step it is from.
    pub(super) async fn enqueue(
        &self,
        permit: Result<Permit<'_>, Error>,
        accept: impl FnOnce() -> Result<Record, Error>,
    ) -> PendingSend {
        let (session, Target { core, cluster, queue, .. }) = (&self.queues.session, &self.target);
        let queued = async {
            let permit = permit?;
            let record = accept()?;
            let deadline = Instant::now() + limits::QUEUE_TIMEOUT;
            session.wait_for_quota(QuotaKey::ProduceRate, deadline).await?;
            session.charge(QuotaKey::ProduceRate, record.encoded_len());
            Ok(publish(core, cluster, permit, queue, record).await)
        };
        queued.await.unwrap_or_else(|error| ready(Err(error)).boxed())
    }

    /// Like [`QueueHandle::receive`], for a caller that is counted elsewhere.
    pub(super) async fn receive_unlimited(
        &self,
        mut options: ReceiveOptions,
    ) -> Result<Vec<QueueDelivery>, Error> {
        let started = Instant::now();
        let wait = options.wait;
        loop {
            let targets = self.targets();
            let receive = self.receive_from(&targets, options, || self.authorize(Access::Work));
            tokio::select! {
                biased;
                received = receive => {
                    return Ok(received?.map(|(_, deliveries)| deliveries).unwrap_or_default());
                }
                () = outdated(&targets) => options.wait = wait.saturating_sub(started.elapsed()),
            }
        }
    }

    async fn receive_from(
        &self,
        targets: &[Target],
        options: ReceiveOptions,
        authorize: impl Fn() -> Result<(), Error>,
    ) -> Result<Option<(usize, Vec<QueueDelivery>)>, Error> {
        at_most(options.records_max, RECORDS_PER_CALL_MAX, "records")?;
        check_action(&Action::Renew { lease_ms: options.lease_ms.unwrap_or_default() })?;
        let session = &self.queues.session;
        let receive = async {
            targets.iter().for_each(|target| session.touch_consumer(worker_of(&target.queue)));
            let deadline = Instant::now() + options.wait.max(limits::QUOTA_WAIT_MAX);
            session.wait_for_quota(QuotaKey::FetchRate, deadline).await?;
            receive(targets, options).await
        };
        let received = tokio::select! {
            biased;
            error = session.first_error(authorize) => return Err(error),
            () = session.stopped() => return Err(session.core.unavailable("stopping")),
            received = receive => received?,
        };
        let deliveries = received.iter().flat_map(|(_, deliveries)| deliveries);
        session.charge(QuotaKey::FetchRate, deliveries.map(Message::encoded_len).sum());
        Ok(received)
    }

    pub(super) fn targets(&self) -> Vec<Target> {
        (0..self.partitions()).map(|partition| self.target.with_partition(partition)).collect()
    }

    pub(super) fn partition(&self, partition: u32) -> Result<Target, Error> {
        let (count, name) = (self.partitions(), &self.queue().name);
        if partition >= count {
            let message = format!("partition {partition} does not exist: queue {name} has {count}");
            return Err(Error::new(ErrorCode::UnknownTopicOrPartition, message));
        }
        Ok(self.target.with_partition(partition))
    }
}

pub(super) fn check_action(action: &Action) -> Result<(), Error> {
    let (what, ms, max) = match action {
        Action::Renew { lease_ms } | Action::Reclaim { lease_ms } => {
            ("lease", *lease_ms, LEASE_MAX)
        }
        Action::Retry { delay_ms: Some(ms), .. } | Action::Release { delay_ms: ms } => {
            ("delay", *ms, DELAY_MAX)
        }
        _ => return Ok(()),
    };
    if u128::from(ms) <= max.as_millis() {
        return Ok(());
    }
    Err(invalid(format!("the {what} is {ms} ms, at most {} are allowed", max.as_millis())))
}

pub(super) fn worker_of(queue: &Queue) -> Consumer<'_> {
    Consumer::Worker { queue: &queue.name.name, namespace: &queue.name.namespace }
}
