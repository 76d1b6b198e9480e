//! Finds the queues that an exchange routes a record to, and writes a copy to each.

use std::sync::Arc;

use futures_util::future::{BoxFuture, FutureExt, try_join_all};
use tidelog_core::Error;
use tidelog_core::auth::Operation;
use tidelog_core::features::Internals;
use tidelog_core::limits::{EXTRA_KEY_WORDS_MAX, EXTRA_KEYS_MAX};
use tidelog_core::partition::headers::text_header;
use tidelog_core::partition::read_only;
use tidelog_core::security::permit::Route;
use tidelog_metadata::{Hop, Machine, RouteRef};
use tidelog_proto::v1::Record;
use tidelog_state::partition::WriteMode;
use tidelog_state::queue::Delegator;
use tidelog_types::ErrorCode;

use super::exchanges::no_exchange;
use super::{Access, QueueHandle, Queues, Response};
use crate::rights::{Ends, Rights, describe};
use crate::{CC, QualifiedName, Queue, QueueRuntime, ROUTING_KEY};

/// The queues that a record was routed to, each once. Later changes of bindings don't affect them.
#[derive(Debug)]
pub struct Routes {
    targets: Vec<(QueueHandle, Route)>,
    /// The caller and the exchange that it has published to, unless that is the default exchange.
    exchange: Option<(Queues, QualifiedName)>,
    /// See [`Traced::grants`].
    grants: Vec<(Delegator, Ends)>,
    /// The queues that the record would also reach if no route were suspended.
    suspension: Option<Suspension>,
}

/// The effect of suspended routes on one record.
#[derive(Debug)]
pub(crate) struct Suspension {
    /// Describes the first of those routes.
    reason: String,
    /// The queues that the record cannot reach, with the last hop to each. It is never empty.
    missed: Vec<(Arc<Queue>, Hop)>,
}

/// Where an exchange routes a record.
#[derive(Default)]
pub(crate) struct Traced {
    /// The queues, with the last hop to each.
    pub(crate) queues: Vec<(Arc<Queue>, Hop)>,
    /// The further queues that it would reach if no route were suspended.
    pub(crate) suspension: Option<Suspension>,
    /// The rights that the record's routes rely on. A transaction checks them again at its commit.
    grants: Vec<(Delegator, Ends)>,
}

impl Queues {
    /// Routes `record` through `exchange`, by its headers [`ROUTING_KEY`] and [`CC`], and by
    /// `blind_keys`, which are not stored.
    #[inline(never)]
    pub fn routes<'a>(
        &'a self,
        exchange: &'a QualifiedName,
        record: &'a Record,
        blind_keys: &'a [String],
    ) -> Response<'a, Routes> {
        Box::pin(async move {
            let mut targets = Vec::new();
            if exchange.name.is_empty() {
                for key in routing_keys(record, blind_keys) {
                    let queue = self.find(&exchange.sibling(key), Access::Send)?;
                    targets.extend(queue.map(|queue| (queue, Route::Direct)));
                }
                return Ok(Routes {
                    targets,
                    exchange: None,
                    grants: Vec::new(),
                    suspension: None,
                });
            }
            self.authorize_exchange(Operation::Write, exchange)?;
            if self.find_exchange(exchange).await?.ok_or_else(|| no_exchange(exchange))?.internal {
                let message = format!("cannot publish to the internal exchange {exchange}");
                return Err(Error::new(ErrorCode::TopicAuthorizationFailed, message));
            }
            let machine = self.session.core.cluster()?.machine();
            let rights = Rights::enforced(&self.session.core)?;
            let keys = &routing_keys(record, blind_keys);
            let Traced { queues, grants, suspension } =
                trace(&machine, rights.as_ref(), exchange, record, keys);
            let target = |(queue, hop)| {
                let route = if hop == Hop::Binding { Route::Delegated } else { Route::Direct };
                Some((QueueHandle::new(self, &queue).ok()?, route))
            };
            if let Some(Suspension { missed, .. }) = &suspension {
                // A denied publisher gets its refusal, even if the denial has suspended the route too.
                let mut missed = missed.iter().cloned().filter_map(target);
                missed.try_for_each(|(queue, route)| queue.permit(route).map(drop))?;
            }
            targets.extend(queues.into_iter().filter_map(target));
            Ok(Routes {
                targets,
                exchange: Some((self.clone(), exchange.clone())),
                grants,
                suspension,
            })
        })
    }
}

impl Suspension {
    /// The error for the record's sender. The remedy comes first, because AMQP truncates long texts.
    pub(crate) fn error(&self) -> Error {
        let message =
            format!("a route needs its rights back or `tidelog route adopt`: {}", self.reason);
        Error::new(ErrorCode::TopicAuthorizationFailed, message)
    }
}

impl Routes {
    /// Whether no route leads the record to a queue, not even a suspended one.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.targets.is_empty() && self.suspension.is_none()
    }

    /// The bytes of memory that the routes take.
    #[must_use]
    pub fn memory_bytes(&self) -> usize {
        let texts = self.grants.iter().flat_map(|(user, ends)| {
            user.groups.iter().chain([&user.user, &ends.source, &ends.destination])
        });
        self.targets.capacity() * size_of::<(QueueHandle, Route)>()
            + self.suspension.as_ref().map_or(0, |Suspension { reason, missed }| {
                reason.len() + missed.capacity() * size_of::<(Arc<Queue>, Hop)>()
            })
            + texts.map(|text| size_of::<String>() + text.len()).sum::<usize>()
    }

    /// Checks what can be checked of a [`Routes::send`] without writing anything.
    ///
    /// # Errors
    /// If the caller may not write to the exchange or to a queue, a route is suspended, or a
    /// queue would refuse the record.
    pub fn check(&self, record: &Record) -> Result<(), Error> {
        if let Some((caller, exchange)) = &self.exchange {
            caller.authorize_exchange(Operation::Write, exchange)?;
            self.refuse_if_suspended()?;
            if let Some(rights) = Rights::enforced(&caller.session.core)?
                && self.grants.iter().any(|(user, ends)| rights.problem_of(user, ends).is_some())
            {
                let message = format!(
                    "a route from exchange {exchange} was suspended after the publish: publish again"
                );
                return Err(Error::new(ErrorCode::TopicAuthorizationFailed, message));
            }
        }
        self.targets.iter().try_for_each(|(target, route)| {
            target.permit(*route)?;
            check_writable(target)?;
            target.accept_routed(record.clone()).map(drop)
        })
    }

    /// Queues a copy of `record` for each queue. Returns `None` if there is none, or a future that
    /// resolves once all copies are on disk at a quorum. The copies are not atomic.
    ///
    /// If a route is suspended, the queues behind the other routes still get their copies, and the future
    /// then fails with a retriable error.
    #[inline(never)]
    pub fn send<'a>(
        &'a self,
        record: &'a Record,
    ) -> Response<'a, Option<BoxFuture<'static, Result<(), Error>>>> {
        Box::pin(async move {
            // A refused message reaches no queue at all.
            let permits = self.targets.iter().map(|(target, route)| target.permit(*route));
            let permits = permits.collect::<Result<Vec<_>, _>>()?;
            self.targets.iter().try_for_each(|(target, _)| check_writable(target))?;
            let complete = self.refuse_if_suspended();
            let mut sends = Vec::new();
            for ((target, _), permit) in self.targets.iter().zip(permits) {
                let sent =
                    target.enqueue(Ok(permit), || target.accept_routed(record.clone())).await;
                // A queue may be deleted at any time. Its copy is then gone with it.
                sends.push(sent.map(|sent| match sent {
                    Err(error) if error.error_code() != Ok(ErrorCode::ResourceNotFound) => {
                        Err(error)
                    }
                    _ => Ok(()),
                }));
            }
            Ok((!self.is_empty())
                .then(|| try_join_all(sends).map(|sent| sent.and(complete)).boxed()))
        })
    }

    fn refuse_if_suspended(&self) -> Result<(), Error> {
        let (Some(suspension), Some((caller, _))) = (&self.suspension, &self.exchange) else {
            return Ok(());
        };
        caller
            .session
            .core
            .runtime::<QueueRuntime>()
            .missed
            .count(suspension.missed.iter().map(|(queue, _)| queue));
        // The same publish succeeds once an operator has acted, so AMQP nacks it.
        Err(Error { retriable: true, ..suspension.error() })
    }
}

/// The partition would refuse the record too, but only after other queues have stored it.
fn check_writable(queue: &QueueHandle) -> Result<(), Error> {
    let machine = queue.target.cluster.machine();
    let topic = queue.queue().topic;
    match machine.mirrors().mode(topic) {
        Some(wanted) if wanted.mode != WriteMode::Writable => Err(read_only(&machine, topic)),
        _ => Ok(()),
    }
}

/// Routes a record with these keys. A route that `rights` suspends leads to no queue, but still keeps
/// the record from its exchange's alternate.
pub(crate) fn trace(
    machine: &Machine,
    rights: Option<&Rights<'_>>,
    exchange: &QualifiedName,
    record: &Record,
    keys: &[&str],
) -> Traced {
    let headers = Vec::from_iter(
        record.headers.iter().map(|header| (&*header.name, header.value.as_deref())),
    );
    let (mut traced, mut reason) = (Traced::default(), None);
    let mut is_open = |route: RouteRef<'_>| {
        let Some(rights) = rights else { return true };
        let Some(user) = route.user() else { return true };
        let Some(ends) = Ends::of(machine, route) else { return false };
        let Some(problem) = rights.problem_of(user, &ends) else {
            traced.grants.push((user.clone(), ends));
            return true;
        };
        reason
            .get_or_insert_with(|| format!("{} is suspended: {problem}", describe(machine, route)));
        false
    };
    let tables = machine.queues();
    let hops = tables.trace_open_routes(exchange, keys, &headers, &mut is_open).into_iter();
    traced.queues = hops.filter_map(|(id, hop)| Some((Arc::clone(tables.get(id)?), hop))).collect();
    if let Some(reason) = reason {
        let mut all = tables.trace_routes(exchange, keys, &headers);
        traced.queues.retain(|(queue, _)| all.remove(&queue.id).is_some());
        let missed =
            all.into_iter().filter_map(|(id, hop)| Some((Arc::clone(tables.get(id)?), hop)));
        let missed = Vec::from_iter(missed);
        traced.suspension = (!missed.is_empty()).then_some(Suspension { reason, missed });
    }
    traced
}

/// The distinct routing keys of a record. Any producer can write headers, so the limits apply here too.
pub(crate) fn routing_keys<'a>(record: &'a Record, blind_keys: &'a [String]) -> Vec<&'a str> {
    let copies = record.headers.iter().filter(|header| header.name == CC);
    let copies = copies.filter_map(|header| std::str::from_utf8(header.value.as_ref()?).ok());
    let mut keys = vec![text_header(record, ROUTING_KEY).unwrap_or_default()];
    let mut words = 0;
    let extra = copies.chain(blind_keys.iter().map(String::as_str)).take(EXTRA_KEYS_MAX);
    keys.extend(extra.take_while(|key| {
        words += key.split('.').count();
        words <= EXTRA_KEY_WORDS_MAX
    }));
    keys.sort_unstable();
    keys.dedup();
    keys
}
