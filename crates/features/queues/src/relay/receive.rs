//! Leases records from whichever partition has some.

use std::collections::BTreeSet;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt};
use prost::Message;
use tidelog_core::{Error, limits};
use tidelog_metadata::Machine;
use tidelog_proto::v1::dispatch_request::Operation;
use tidelog_proto::v1::{LeaseOperation, QueueDelivery, Receipt, Record};
use tidelog_types::{ErrorCode, Offset};
use tokio::time::{Instant, sleep};

use super::{ATTEMPT_TIMEOUT, Target, malformed, settle};
use crate::{Action, SettleOutcome};

/// The most bytes of records in a response, apart from its first record.
const RESPONSE_BYTES_MAX: usize = 1 << 20;

/// The same limit while the memory for consumers is exhausted.
const RESPONSE_BYTES_MIN: usize = 16 << 10;

/// How long a call waits for one partition while others may have records.
const PARTITION_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a call waits before it asks a partition again whose lease has failed. That partition may
/// report its records again at once, which would starve the others and spin the CPU.
const FAILED_LEASE_DELAY: Duration = Duration::from_millis(250);

/// How long a call continues after its topic has got more partitions. A lease that is being
/// committed should arrive: if it were returned, later records could overtake its records.
const RESTART_DELAY: Duration = Duration::from_millis(250);

/// What a worker asks for. By default, that is one record without waiting.
#[derive(Clone, Copy, Debug, Default)]
pub struct ReceiveOptions {
    /// The most records. 0 means 1.
    pub records_max: usize,
    /// The most bytes of records, unless the first record is larger. The broker has its own limit.
    pub bytes_max: Option<usize>,
    /// How long to wait for a record.
    pub wait: Duration,
    /// How long the leases last. The default is the queue's setting.
    pub lease_ms: Option<u64>,
    /// Whether an ordered queue may deliver several records of one key at once. The worker must then
    /// handle them in order.
    pub key_runs: bool,
    /// An id that the client repeats when it retries, so that it gets the same records.
    pub attempt: Option<u64>,
    /// The attached consumer that asks, or 0.
    pub(crate) consumer: u64,
}

/// Returns the records of one of `targets`, with its index, or `None` after the wait.
///
/// With several targets, waiting and leasing are separate steps. Otherwise more than one of them
/// could lease records for the same request.
pub(crate) async fn receive(
    targets: &[Target],
    options: ReceiveOptions,
) -> Result<Option<(usize, Vec<QueueDelivery>)>, Error> {
    let until = Instant::now() + options.wait;
    let found = |index, leased: Vec<QueueDelivery>| (!leased.is_empty()).then_some((index, leased));
    let guess = match targets {
        [] => return Ok(None),
        [only] => return Ok(found(0, lease(only, options, until + limits::QUEUE_TIMEOUT).await?)),
        // Start at random, or the nearest leader would always win and the others would starve.
        [any, ..] => ((any.core.env.node.entropy)() % targets.len() as u64) as usize,
    };
    let at_once = ReceiveOptions { wait: Duration::ZERO, ..options };
    // Skip the guess if its leader seems dead. Never skip a partition that has just reported records:
    // its leader responds to calls, even if it misses its probes.
    let mut next = targets[guess].has_live_leader().then_some(guess);
    // A failed lease may still hold records, which hides them from later requests. So once a lease has
    // failed, the call returns records or that error, whatever the partitions report afterwards.
    let (mut failed, mut outcome) = (BTreeSet::new(), Ok(None));
    loop {
        if let Some(index) = next {
            let leased = lease(&targets[index], at_once, Instant::now() + PARTITION_TIMEOUT).await;
            match leased {
                Ok(leased) if leased.is_empty() => {}
                Ok(leased) => return Ok(Some((index, leased))),
                Err(error) => {
                    failed.insert(index);
                    outcome = Err(error);
                }
            }
        }
        // Check the time before asking, so that a partition that reports its records late gets a lease.
        let is_late = Instant::now() >= until + PARTITION_TIMEOUT;
        next = first_ready(targets, &failed, options, until).await?;
        match next {
            None => return outcome,
            Some(index) if is_late => return outcome.and(Err(not_leased(&targets[index]))),
            Some(_) => {}
        }
    }
}

fn not_leased(Target { partition, queue, .. }: &Target) -> Error {
    let message = format!(
        "partition {partition} of queue {} has records, but none was leased in time: try again",
        queue.name
    );
    Error::new(ErrorCode::RequestTimedOut, message)
}

/// Completes when a call to `targets`, which were all partitions of a queue, should start again
/// because partitions were added.
pub(crate) async fn outdated(targets: &[Target]) {
    let Some(Target { cluster, queue, .. }) = targets.first() else { return pending().await };
    let has_more = |machine: &Arc<Machine>| {
        machine.topic(queue.topic).is_some_and(|topic| topic.partitions.len() > targets.len())
    };
    let is_stopping = cluster.machine_changes().wait_for(has_more).await.is_err();
    if is_stopping { pending().await } else { sleep(RESTART_DELAY).await }
}

/// Waits until one of the targets has a record that could be leased. Fails if none has, and one did
/// not respond. The targets with the indexes in `failed` are asked later than the others.
async fn first_ready(
    targets: &[Target],
    failed: &BTreeSet<usize>,
    options: ReceiveOptions,
    until: Instant,
) -> Result<Option<usize>, Error> {
    let watch = |(index, target): (usize, &Target)| {
        let target = target.clone();
        let lease = (target.core.env.node.entropy)();
        async move {
            if failed.contains(&index) {
                sleep(FAILED_LEASE_DELAY).await;
            }
            let request = LeaseOperation {
                lease,
                wait_ms: (until - Instant::now()).as_millis() as u32,
                consumer: options.consumer,
                ..LeaseOperation::default()
            };
            (index, target.call_until(Operation::Lease(request), until + ATTEMPT_TIMEOUT).await)
        }
    };
    let mut watches: FuturesUnordered<_> = targets.iter().enumerate().map(watch).collect();
    let mut outcome = Ok(None);
    while let Some((index, response)) = watches.next().await {
        match response {
            Ok(response) if response.results.is_empty() => {}
            Ok(_) => return Ok(Some(index)),
            Err(error) if !error.retriable => return Err(error),
            Err(error) => outcome = Err(error),
        }
    }
    outcome
}

/// Applies settlements of the target's partition, and leases its ready records with the same write.
pub(crate) async fn settle_and_lease(
    target: &Target,
    settlements: &[(Receipt, Action)],
    options: ReceiveOptions,
) -> Result<(Vec<SettleOutcome>, Vec<QueueDelivery>), Error> {
    let operation = settle::operation(settlements.iter());
    let (options, deadline) = (
        ReceiveOptions { wait: Duration::ZERO, ..options },
        Instant::now() + limits::QUEUE_TIMEOUT,
    );
    let (results, deliveries) = lease_after(target, Some(operation), options, deadline).await?;
    let outcomes = (0..settlements.len()).map(|index| settle::outcome_of(results.get(index)));
    Ok((outcomes.collect::<Result<_, _>>()?, deliveries))
}

async fn lease(
    target: &Target,
    options: ReceiveOptions,
    deadline: Instant,
) -> Result<Vec<QueueDelivery>, Error> {
    Ok(lease_after(target, None, options, deadline).await?.1)
}

/// Leases records. If an operation comes `first`, also returns its results.
async fn lease_after(
    target: &Target,
    first: Option<Operation>,
    options: ReceiveOptions,
    deadline: Instant,
) -> Result<(Vec<u64>, Vec<QueueDelivery>), Error> {
    let id = options.attempt.unwrap_or_else(|| (target.core.env.node.entropy)());
    let wanted = options.bytes_max.unwrap_or(usize::MAX).min(RESPONSE_BYTES_MAX);
    let room = target.core.fetched.share(&target.account, wanted, RESPONSE_BYTES_MIN);
    let request = LeaseOperation {
        lease: id,
        max_records: options.records_max.max(1) as u32,
        max_bytes: room as u32,
        wait_ms: options.wait.as_millis() as u32,
        lease_ms: options.lease_ms.unwrap_or(target.queue.settings.lease_ms),
        key_runs: options.key_runs,
        consumer: options.consumer,
    };
    // If this call is cancelled, return its records to the queue. Don't if the client has named its
    // attempt: it may hold the same lease from an earlier call, and be working on those records.
    let mut unclaimed = Unclaimed(options.attempt.is_none().then_some((target, id)));
    let (operation, then_lease) =
        first.map_or((Operation::Lease(request), None), |first| (first, Some(request)));
    let response = target.call_then_lease(operation, then_lease, deadline).await?;
    unclaimed.0 = None;
    let deliveries = response.records.into_iter().map(|leased| {
        let offset = Offset(leased.offset).to_wire();
        Ok(QueueDelivery {
            receipt: Some(Receipt { partition: target.partition, offset, lease_id: id }),
            record: Some(Record::decode(leased.record).map_err(malformed)?),
            delivery_count: leased.delivery_count,
            failures: leased.failures,
            first_delivery_time_ms: leased.first_delivery_time_ms,
            enqueue_time_ms: leased.enqueue_time_ms,
        })
    });
    Ok((response.results, deliveries.collect::<Result<_, Error>>()?))
}

/// Returns a lease's records to their queue if the call is cancelled or fails, because the response
/// may have been on its way. If that fails too, the lease times out.
struct Unclaimed<'a>(Option<(&'a Target, u64)>);

impl Drop for Unclaimed<'_> {
    fn drop(&mut self) {
        if let (Some((target, lease)), Ok(runtime)) =
            (self.0, tokio::runtime::Handle::try_current())
        {
            let (target, deadline) = (target.clone(), Instant::now() + ATTEMPT_TIMEOUT);
            runtime.spawn(async move {
                drop(target.call_until(Operation::Abandon(lease), deadline).await)
            });
        }
    }
}
