//! The component's side of a [`Monitor`](super::Monitor).

use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use tidelog_types::TopicPartition;
use tidelog_types::sync::MutexExt;
use tokio::sync::{broadcast, watch};
use tokio::time::Instant;
use tracing::warn;

use super::event::Effect;
use super::{Counters, Event, EventKind, Health};

/// The least time between two warnings of the same kind and component.
const LOG_INTERVAL: Duration = Duration::from_secs(10);
/// A problem counts as over unless it is reported again within this time.
const PROBLEM_LIFETIME: Duration = Duration::from_secs(15);
const EVENTS_MAX: usize = 256;
/// The id of a client's own reporter.
const CLIENT: u64 = 0;

/// Receives the events of a client and its components, each with the id of its reporter.
pub(super) type Subscription = broadcast::Receiver<(u64, Event)>;

type Lag = Box<dyn Fn() -> Option<u64> + Send + Sync>;

/// Records what happens to one component.
#[derive(derive_more::Debug)]
#[debug("Reporter {{ name: {name:?}, .. }}")]
pub(crate) struct Reporter {
    id: u64,
    name: String,
    client: Option<Arc<Reporter>>,
    components: AtomicU64,
    channel: broadcast::Sender<(u64, Event)>,
    kinds: Mutex<BTreeMap<EventKind, Reported>>,
    end: watch::Sender<Option<Health>>,
    lag: Mutex<Option<Lag>>,
    records: AtomicU64,
    failed: AtomicU64,
    events: AtomicU64,
}

/// What is remembered about one kind of event.
#[derive(Default)]
struct Reported {
    logged_at: Option<Instant>,
    suppressed: u64,
    problem: Option<(Instant, Event)>,
}

impl Reporter {
    pub(crate) fn for_client() -> Arc<Self> {
        Self::new(CLIENT, "client".to_owned(), None, broadcast::Sender::new(EVENTS_MAX))
    }

    /// Returns the reporter for a new component of this client.
    pub(crate) fn component(self: &Arc<Self>, name: impl Into<String>) -> Arc<Self> {
        let id = self.components.fetch_add(1, Ordering::Relaxed) + 1;
        Self::new(id, name.into(), Some(Arc::clone(self)), self.channel.clone())
    }

    fn new(
        id: u64,
        name: String,
        client: Option<Arc<Self>>,
        channel: broadcast::Sender<(u64, Event)>,
    ) -> Arc<Self> {
        let [components, records, failed, events] = Default::default();
        let (kinds, end, lag) = Default::default();
        Arc::new(Self {
            id,
            name,
            client,
            components,
            channel,
            kinds,
            end,
            lag,
            records,
            failed,
            events,
        })
    }

    /// Reports an event that concerns no particular partition.
    pub(crate) fn report(&self, kind: EventKind, detail: impl fmt::Display) {
        self.publish(self.event(kind, None, detail));
    }

    pub(crate) fn report_in(
        &self,
        partition: &TopicPartition,
        kind: EventKind,
        detail: impl fmt::Display,
    ) {
        self.publish(self.event(kind, Some(partition.clone()), detail));
    }

    fn event(
        &self,
        kind: EventKind,
        partition: Option<TopicPartition>,
        detail: impl fmt::Display,
    ) -> Event {
        Event { kind, component: self.name.clone(), partition, detail: detail.to_string() }
    }

    fn publish(&self, event: Event) {
        self.events.fetch_add(1, Ordering::Relaxed);
        if let Some(suppressed) = self.remember(&event) {
            let partition = event.partition.as_ref();
            warn!(
                component = event.component,
                topic = partition.map(|name| name.topic.as_str()),
                partition = partition.map(|name| name.partition.0),
                err = event.detail,
                suppressed = Some(suppressed).filter(|count| *count > 0),
                "{}",
                event.kind.summary()
            );
        }
        // The send fails if there is no subscriber.
        let _ = self.channel.send((self.id, event));
    }

    /// If the event is to be logged, returns how many of its kind were not since the last one.
    fn remember(&self, event: &Event) -> Option<u64> {
        let (mut kinds, now) = (self.kinds.locked(), Instant::now());
        let reported = kinds.entry(event.kind).or_default();
        if event.kind.effect() == Effect::Degrades {
            reported.problem = Some((now, event.clone()));
        }
        if reported.logged_at.is_some_and(|logged_at| now < logged_at + LOG_INTERVAL) {
            reported.suppressed += 1;
            return None;
        }
        reported.logged_at = Some(now);
        Some(std::mem::take(&mut reported.suppressed))
    }

    /// Records that the last problem of this kind has ended, if it concerned `partition`.
    pub(crate) fn resolve(&self, kind: EventKind, partition: Option<&TopicPartition>) {
        if let Some(reported) = self.kinds.locked().get_mut(&kind) {
            reported.problem.take_if(|(_, event)| event.partition.as_ref() == partition);
        }
    }

    /// Records that the component has failed permanently. The first failure counts.
    pub(crate) fn fail(&self, detail: impl fmt::Display) {
        if !matches!(*self.end.borrow(), Some(Health::Failed(_))) {
            let event = self.event(EventKind::Failed, None, detail);
            self.publish(event.clone());
            self.end.send_replace(Some(Health::Failed(event)));
        }
    }

    /// Records that the component has stopped, unless it has failed.
    pub(crate) fn stop(&self) {
        self.end.send_modify(|end| _ = end.get_or_insert(Health::Stopped));
    }

    /// Sets how the lag is computed from the component's state.
    pub(crate) fn measure_lag<T: Send + Sync + 'static, L: Into<Option<u64>> + 'static>(
        &self,
        state: Weak<T>,
        lag: fn(&T) -> L,
    ) {
        *self.lag.locked() = Some(Box::new(move || lag(&*state.upgrade()?).into()));
    }

    pub(crate) fn count_records(&self, records: u64) {
        self.records.fetch_add(records, Ordering::Relaxed);
    }

    pub(crate) fn count_failed(&self, records: u64) {
        self.failed.fetch_add(records, Ordering::Relaxed);
    }

    pub(super) fn health(&self) -> Health {
        if let Some(end) = &*self.end.borrow() {
            return end.clone();
        }
        // A problem of the connections is the likely cause of the component's own problems.
        let problem = self.client.as_ref().and_then(|client| client.problem());
        problem.or_else(|| self.problem()).map_or(Health::Healthy, Health::Degraded)
    }

    fn problem(&self) -> Option<Event> {
        let kinds = self.kinds.locked();
        let mut problems = kinds.values().filter_map(|reported| reported.problem.as_ref());
        problems
            .find(|(since, _)| since.elapsed() < PROBLEM_LIFETIME)
            .map(|(_, event)| event.clone())
    }

    pub(super) fn lag(&self) -> Option<u64> {
        self.lag.locked().as_ref()?()
    }

    pub(super) fn counters(&self) -> Counters {
        let [records, failed, events] =
            [&self.records, &self.failed, &self.events].map(|count| count.load(Ordering::Relaxed));
        Counters { records, failed, events }
    }

    pub(super) fn subscribe(&self) -> Subscription {
        self.channel.subscribe()
    }

    /// Returns whether this reporter's subscribers see the events of the reporter `source`.
    pub(super) const fn shows(&self, source: u64) -> bool {
        self.id == CLIENT || source == CLIENT || source == self.id
    }

    pub(super) async fn ended(&self) {
        // `wait_for` cannot fail, because `self` keeps the sender alive.
        let _ = self.end.subscribe().wait_for(Option::is_some).await;
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;
    use crate::monitor::Monitor;

    #[tokio::test(start_paused = true)]
    async fn each_kind_is_logged_once_per_interval_with_the_number_left_out() {
        let reporter = Reporter::for_client();
        let logs = |kind| reporter.remember(&reporter.event(kind, None, ""));
        let kinds = [EventKind::HandlerFailed, EventKind::HandlerFailed, EventKind::DeadLettered];
        assert_eq!(kinds.map(logs), [Some(0), None, Some(0)]);
        advance(LOG_INTERVAL).await;
        assert_eq!(logs(EventKind::HandlerFailed), Some(1));
    }

    #[tokio::test(start_paused = true)]
    async fn a_problem_degrades_until_it_is_resolved_or_no_longer_reported() {
        let client = Reporter::for_client();
        let producer = client.component("producer");
        client.report(EventKind::ClusterUnreachable, "refused");
        assert_eq!(
            producer.health().to_string(),
            "degraded: cannot connect to any broker: refused"
        );
        client.resolve(EventKind::ClusterUnreachable, None);
        producer.report(EventKind::RecordsFailed, "too large");
        assert!(producer.health().is_healthy());
        producer.report(EventKind::PartitionUnavailable, "no leader");
        assert!(client.health().is_healthy() && !producer.health().is_healthy());
        advance(PROBLEM_LIFETIME).await;
        assert!(producer.health().is_healthy());
    }

    #[tokio::test]
    async fn a_component_sees_its_own_events_and_ends_after_the_last() {
        let client = Reporter::for_client();
        let (one, other) = (client.component("one"), client.component("other"));
        let mut events = Monitor(Arc::clone(&one)).events();
        other.report(EventKind::HandlerFailed, "");
        client.report(EventKind::BrokerUnreachable, "");
        one.fail("bug");
        one.stop();
        assert_eq!(events.recv().await.unwrap().kind, EventKind::BrokerUnreachable);
        assert_eq!(events.recv().await.unwrap().kind, EventKind::Failed);
        assert_eq!((events.recv().await, events.recv().await), (None, None));
        assert_eq!(one.health().to_string(), "failed: bug");
    }
}
