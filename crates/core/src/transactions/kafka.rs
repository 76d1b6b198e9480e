//! The transaction calls of Kafka clients, with plain types in place of the wire messages.
//!
//! These are never forwarded or retried, because a repeat of a V1 request that arrives late could
//! end the producer's next transaction (KAFKA-17754).

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::BoxFuture;
use tidelog_proto::v1::{DescribeTransactionResponse, TransactionListing};
use tidelog_state::partition::OpenTransaction;
use tidelog_state::transaction::{Participant, Protocol, Table};
use tidelog_types::transaction::{ProducerIdentity, TransactionResult};
use tidelog_types::{CollectTree, ErrorCode, ProducerId};

use super::authorized_id;
use super::coordinator::{Enlistment, LocalTransaction};
use super::describe::{describe_local, hide_unauthorized, listing};
use crate::auth::{Operation, Resource};
use crate::coordinator::{check_pattern, compile_pattern, coordinator_ids, live_leader};
use crate::partition::{fresh_view, led_partition};
use crate::request::group_name;
use crate::{Error, PartitionRef, Session};

type Response<'a, T> = BoxFuture<'a, Result<T, Error>>;

/// The transaction that a Kafka request belongs to.
#[derive(Clone, Copy, Debug)]
pub struct TransactionRef<'a> {
    /// The transactional id.
    pub id: &'a str,
    /// The producer that sent the request.
    pub producer: ProducerIdentity,
    /// The protocol that the request's version implies. With `Implicit`, ending a transaction also
    /// raises the epoch.
    pub enlistment: Enlistment,
}

impl<'a> TransactionRef<'a> {
    /// Names a transaction.
    #[must_use]
    pub const fn new(id: &'a str, producer: ProducerIdentity, enlistment: Enlistment) -> Self {
        Self { id, producer, enlistment }
    }
}

impl Session {
    /// Gives a transactional id to the caller, or raises the epoch of the producer `held`.
    #[inline(never)]
    pub fn init_kafka_transactions<'a>(
        &'a self,
        id: &'a str,
        held: Option<ProducerIdentity>,
        timeout: Duration,
    ) -> Response<'a, ProducerIdentity> {
        Box::pin(async move {
            self.local_transaction(Operation::Write, id)?.init(held, 0, timeout).await
        })
    }

    /// Adds all of `partitions` to a transaction, or none. Returns the error of each partition that
    /// cannot be added, with its index.
    #[inline(never)]
    pub fn add_partitions_to_transaction<'a>(
        &'a self,
        transaction: TransactionRef<'a>,
        partitions: &'a [(&'a str, i32)],
    ) -> Response<'a, Vec<(usize, ErrorCode)>> {
        Box::pin(async move {
            let local = self.local_transaction(Operation::Write, transaction.id)?;
            let cluster = &local.led.cluster;
            let find = |(topic, number): &(&str, i32)| {
                let allowed = self.authorize(Operation::Write, Resource::Topic(topic));
                allowed.map_err(|_| ErrorCode::TopicAuthorizationFailed)?;
                let found =
                    u32::try_from(*number).ok().and_then(|it| cluster.find(topic, it, "").ok());
                found.map(Participant::Partition).ok_or(ErrorCode::UnknownTopicOrPartition)
            };
            let mut found: Vec<_> = partitions.iter().map(find).collect();
            if found.contains(&Err(ErrorCode::UnknownTopicOrPartition)) {
                cluster.refresh().await?;
                found = partitions.iter().map(find).collect();
            }
            let failed =
                found.iter().enumerate().filter_map(|(at, it)| Some((at, *it.as_ref().err()?)));
            let failed: Vec<_> = failed.collect();
            if failed.is_empty() && !found.is_empty() {
                local.add(transaction.producer, found.into_iter().flatten().collect_tree()).await?;
            }
            Ok(failed)
        })
    }

    /// Adds a consumer group to a transaction.
    #[inline(never)]
    pub fn add_group_to_transaction<'a>(
        &'a self,
        transaction: TransactionRef<'a>,
        group: &'a str,
    ) -> Response<'a, ()> {
        Box::pin(async move {
            let id = authorized_id(self, Operation::Write, transaction.id)?;
            self.authorize(Operation::Read, Resource::Group(group))?;
            let participants = BTreeSet::from([Participant::Group(group_name(group)?)]);
            let local = LocalTransaction::open(&self.core, &id)?;
            local.add(transaction.producer, participants).await.map(drop)
        })
    }

    /// Commits or aborts a transaction, and returns the identity for the next one.
    #[inline(never)]
    pub fn end_kafka_transaction<'a>(
        &'a self,
        transaction: TransactionRef<'a>,
        result: TransactionResult,
    ) -> Response<'a, ProducerIdentity> {
        Box::pin(async move {
            let local = self.local_transaction(Operation::Write, transaction.id)?;
            let protocol = match transaction.enlistment {
                Enlistment::Explicit => local.protocol_v1(),
                Enlistment::Implicit => Protocol::V2,
            };
            local.end(transaction.producer, result, protocol).await
        })
    }

    /// Describes a transactional id whose coordinator this broker leads.
    #[inline(never)]
    pub fn describe_kafka_transaction<'a>(
        &'a self,
        id: &'a str,
    ) -> Response<'a, DescribeTransactionResponse> {
        Box::pin(async move {
            let response = describe_local(self.local_transaction(Operation::Describe, id)?).await?;
            Ok(hide_unauthorized(self, response))
        })
    }

    /// Lists the transactional ids that this broker coordinates and the caller may describe, if they
    /// match `pattern` and `is_wanted`.
    ///
    /// # Errors
    /// If the pattern is invalid, or any coordinator has no leader. The client asks all brokers, so
    /// it would otherwise get an incomplete list.
    pub fn list_kafka_transactions(
        &self,
        pattern: Option<&str>,
        is_wanted: &dyn Fn(&TransactionListing) -> bool,
    ) -> Result<Vec<TransactionListing>, Error> {
        self.check_login()?;
        pattern.map_or(Ok(()), check_pattern)?;
        let pattern = pattern.and_then(|it| compile_pattern(it).ok());
        let cluster = self.core.cluster()?;
        if coordinator_ids(&cluster.machine()).any(|id| live_leader(&cluster, id).is_none()) {
            return Err(Error::new(
                ErrorCode::CoordinatorLoadInProgress,
                "a coordinator has no leader",
            ));
        }
        let mut listings = Vec::new();
        for led in cluster.led_coordinators() {
            let all = |table: &Table| {
                table
                    .after("")
                    .map(|(id, it)| listing(&self.core, id, it))
                    .filter(is_wanted)
                    .collect()
            };
            listings.extend(led.coordinator.transactions::<Vec<_>>(all).into_iter().filter(|it| {
                let id = &it.transactional_id;
                pattern.as_ref().is_none_or(|it| it.is_match(id))
                    && self.may_describe(Resource::TransactionalId(id))
            }));
        }
        Ok(listings)
    }

    /// The open transactions of a partition that this broker leads.
    #[inline(never)]
    pub fn open_transactions<'a>(
        &'a self,
        at: PartitionRef<'a>,
    ) -> Response<'a, Vec<(ProducerId, OpenTransaction)>> {
        Box::pin(async move {
            self.authorize(Operation::Read, Resource::Topic(at.topic))?;
            let cluster = self.core.cluster()?;
            let group = cluster.find_fresh(at.topic, at.partition, at.topic_id).await?;
            let partition = led_partition(&cluster, group)?;
            fresh_view(&self.core, &cluster, &partition).await?;
            Ok(partition.transactions().open().iter().map(|(id, open)| (*id, *open)).collect())
        })
    }

    fn local_transaction(&self, operation: Operation, id: &str) -> Result<LocalTransaction, Error> {
        LocalTransaction::open(&self.core, &authorized_id(self, operation, id)?)
    }
}
