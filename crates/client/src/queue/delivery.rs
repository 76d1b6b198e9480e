//! Leases records from a queue, and settles them.

use std::time::Duration;

use tidelog_proto::v1::{self, SettleAction, SettleOutcome};
use tidelog_types::TopicName;
use tidelog_types::queue::{ERROR_BYTES_MAX, RECORDS_PER_CALL_MAX};

use super::{Queue, call, millis};
use crate::cluster::ANY_BROKER;
use crate::{Error, ReadRecord};

/// A leased record.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Job {
    /// The record.
    pub record: ReadRecord,
    /// Settles the record.
    pub receipt: Receipt,
    /// How often the record has been delivered, including this time.
    pub delivery_count: u32,
    /// How many of the earlier deliveries count against the delivery limit.
    pub failures: u32,
}

/// Identifies a record and its lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Receipt {
    partition: u32,
    offset: i64,
    lease_id: u64,
}

impl Receipt {
    pub(super) fn position(&self) -> String {
        format!("partition {}, offset {}", self.partition, self.offset)
    }
}

/// What a worker does with a leased record.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Action {
    /// Finishes the record.
    Ack,
    /// Counts a failure with this error, and delivers the record again after the queue's backoff.
    Retry(String),
    /// Delivers the record again after this delay, without counting a failure.
    Release(Duration),
    /// Dead-letters the record with this error.
    Reject(String),
    /// Makes the lease end this long from now.
    Renew(Duration),
}

/// The result of an [`Action`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Outcome {
    /// The action is on disk at a quorum.
    Applied,
    /// The record was already finished, perhaps by an earlier attempt of the same call.
    Finished,
    /// The lease has ended. Another worker may have the record.
    LeaseLost,
}

impl Queue {
    /// Leases up to `max` records (at most 1,000) for the queue's lease time. Waits up to `wait` (at
    /// most 60 s) for the first one.
    ///
    /// If this future is dropped, records may stay leased, and count as failed when the lease ends.
    ///
    /// # Errors
    /// If the queue does not exist, or no broker responds in time.
    pub async fn receive(&self, max: usize, wait: Duration) -> Result<Vec<Job>, Error> {
        let topic = &self.summary().await?.topic;
        let request = v1::ReceiveRequest {
            queue: self.wire_name(),
            max_records: u32::try_from(max).unwrap_or(u32::MAX),
            max_wait_ms: u32::try_from(wait.as_millis()).unwrap_or(u32::MAX),
            lease_ms: 0,
        };
        let wait = Duration::from_millis(request.max_wait_ms.into());
        let response = call!(self.calls, receive, request, wait).await?;
        response.deliveries.into_iter().map(|delivery| job(topic, delivery)).collect()
    }

    /// Settles one record. A retry is safe.
    ///
    /// # Errors
    /// If the queue does not exist, or no broker responds in time.
    pub async fn settle(&self, receipt: Receipt, action: Action) -> Result<Outcome, Error> {
        Ok(self.settle_all(&[(receipt, action)]).await?.remove(0))
    }

    /// Settles records, and returns one outcome for each. A retry is safe.
    ///
    /// # Errors
    /// Like [`Queue::settle`]. Some of the records may have been settled.
    pub async fn settle_all(&self, actions: &[(Receipt, Action)]) -> Result<Vec<Outcome>, Error> {
        let mut outcomes = Vec::with_capacity(actions.len());
        for chunk in actions.chunks(RECORDS_PER_CALL_MAX) {
            outcomes.extend(self.settle_and_receive(chunk, 0).await?.0);
        }
        Ok(outcomes)
    }

    /// Settles as many records as one call allows. The broker may lease up to `max` ready records
    /// with the same write.
    pub(super) async fn settle_and_receive(
        &self,
        actions: &[(Receipt, Action)],
        max: usize,
    ) -> Result<(Vec<Outcome>, Vec<Job>), Error> {
        let request = v1::SettleRequest {
            queue: self.wire_name(),
            settlements: actions.iter().map(settlement).collect(),
            max_records: u32::try_from(max).unwrap_or(u32::MAX),
        };
        let response = call!(self.calls, settle, request).await?;
        if response.outcomes.len() != actions.len() {
            let problem = "there are fewer or more outcomes than settlements";
            return Err(Error::protocol(ANY_BROKER, problem));
        }
        let mut jobs = Vec::with_capacity(response.deliveries.len());
        for delivery in response.deliveries {
            jobs.push(job(&self.summary().await?.topic, delivery)?);
        }
        Ok((response.outcomes.into_iter().map(outcome).collect(), jobs))
    }
}

fn job(topic: &TopicName, delivery: v1::QueueDelivery) -> Result<Job, Error> {
    let (Some(receipt), Some(record)) = (delivery.receipt, delivery.record) else {
        return Err(Error::protocol(ANY_BROKER, "a delivery lacks its receipt or record"));
    };
    let record = ReadRecord::from_wire(topic, receipt.partition, receipt.offset, record)?;
    let v1::Receipt { partition, offset, lease_id } = receipt;
    Ok(Job {
        record,
        receipt: Receipt { partition, offset, lease_id },
        delivery_count: delivery.delivery_count,
        failures: delivery.failures,
    })
}

fn settlement((receipt, action): &(Receipt, Action)) -> v1::Settlement {
    let (action, time, error) = match action {
        Action::Ack => (SettleAction::Ack, None, ""),
        Action::Retry(error) => (SettleAction::Retry, None, error.as_str()),
        Action::Release(delay) => (SettleAction::Release, Some(*delay), ""),
        Action::Reject(error) => (SettleAction::Reject, None, error.as_str()),
        Action::Renew(lease) => (SettleAction::Renew, Some(*lease), ""),
    };
    let Receipt { partition, offset, lease_id } = *receipt;
    v1::Settlement {
        receipt: Some(v1::Receipt { partition, offset, lease_id }),
        action: action.into(),
        time_ms: time.map(millis),
        // The broker truncates the text exactly. This only bounds the request's size.
        error: error.chars().take(ERROR_BYTES_MAX).collect(),
    }
}

fn outcome(wire: i32) -> Outcome {
    match SettleOutcome::try_from(wire) {
        Ok(SettleOutcome::Applied) => Outcome::Applied,
        Ok(SettleOutcome::Finished) => Outcome::Finished,
        _ => Outcome::LeaseLost,
    }
}
