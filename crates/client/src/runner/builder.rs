//! Configures and starts a [`Runner`].

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use tidelog_types::TopicName;
use tidelog_types::batch::BATCH_BYTES_MAX;
use tokio::sync::{Semaphore, watch};

use super::Runner;
use super::attempts::{CallPolicy, Retry};
use super::breaker::Breaker;
use super::dead_letter::{DeadLetterWriter, DeadLetters};
use super::dispatch::{Dispatcher, Grouping};
use super::handler::Call;
use super::in_flight::InFlight;
use super::outbox::{FlushOnRevoke, Outbox};
use super::stats::Counters;
use super::work::Shared;
use crate::settings::invalid;
use crate::{Client, ConsumerBuilder, Error, IntoTopicName, ProducerBuilder, StartPolicy};

/// The default maximum number of records passed to a batch handler in one call.
const BATCH_RECORDS: usize = 100;

type Until = Pin<Box<dyn Future<Output = ()> + Send>>;

/// Configures and starts a [`Runner`].
#[must_use]
pub struct RunnerBuilder {
    client: Client,
    consumer: ConsumerBuilder,
    topics: Result<Vec<TopicName>, Error>,
    call: Call,
    grouping: Grouping,
    concurrency_max: usize,
    retry: Retry,
    probe: Retry,
    dead_letters: DeadLetters,
    stop_timeout: Duration,
    until: Until,
    /// The transactional id and the producer for the handler's output, in exactly-once mode.
    transactional: Option<(String, ProducerBuilder)>,
}

impl RunnerBuilder {
    pub(crate) fn records<T: IntoTopicName>(
        client: &Client,
        group: String,
        topics: impl IntoIterator<Item = T>,
        handler: impl super::Handler,
    ) -> Self {
        Self::new(client, group, topics, Call::records(handler), Grouping::Records)
    }

    pub(crate) fn batches<T: IntoTopicName>(
        client: &Client,
        group: String,
        topics: impl IntoIterator<Item = T>,
        handler: impl super::BatchHandler,
    ) -> Self {
        let grouping = Grouping::Batches(BATCH_RECORDS);
        Self::new(client, group, topics, Call::batches(handler), grouping)
    }

    pub(crate) fn exactly_once<T: IntoTopicName>(
        client: &Client,
        group: String,
        topics: impl IntoIterator<Item = T>,
        transactional_id: String,
        handler: impl super::Transform,
    ) -> Self {
        let producer = client.producer().record_bytes_max(BATCH_BYTES_MAX);
        let builder = Self::new(client, group, topics, Call::transform(handler), Grouping::Records);
        Self { transactional: Some((transactional_id, producer)), ..builder }
    }

    fn new<T: IntoTopicName>(
        client: &Client,
        group: String,
        topics: impl IntoIterator<Item = T>,
        call: Call,
        grouping: Grouping,
    ) -> Self {
        let topics = topics.into_iter().map(|topic| topic.into_topic_name().map_err(Error::from));
        let topics = topics.collect::<Result<Vec<_>, _>>();
        let mut consumer = client.consumer(group);
        if let Ok(topics) = &topics {
            consumer = consumer.topics(topics);
        }
        Self {
            client: client.clone(),
            consumer,
            topics,
            call,
            grouping,
            concurrency_max: 10,
            retry: Retry::new(Duration::from_secs(1), 3),
            probe: Retry::new(Duration::from_secs(1), 0).max(Duration::from_secs(8)),
            dead_letters: DeadLetters::default(),
            stop_timeout: Duration::from_secs(30),
            until: Box::pin(std::future::pending()),
            transactional: None,
        }
    }

    /// Sets where to start in partitions that have no committed offset. This setting is required.
    pub fn start(self, start: StartPolicy) -> Self {
        self.consumer(|consumer| consumer.start(start))
    }

    /// Configures the underlying consumer. A [`crate::RebalanceListener`] is ignored, because the
    /// runner installs its own.
    pub fn consumer(mut self, set_up: impl FnOnce(ConsumerBuilder) -> ConsumerBuilder) -> Self {
        self.consumer = set_up(self.consumer);
        self
    }

    /// Configures the producer of [`Client::run_exactly_once`]. Other runners ignore this.
    pub fn producer(mut self, set_up: impl FnOnce(ProducerBuilder) -> ProducerBuilder) -> Self {
        self.transactional = self.transactional.map(|(id, producer)| (id, set_up(producer)));
        self
    }

    /// Sets the maximum number of concurrent handler calls. The default is 10. Records with the
    /// same key, and batches from the same partition, are always handled one at a time. If a
    /// service that the handler depends on goes down, about this many calls fail before the runner
    /// pauses.
    pub fn concurrency_max(mut self, calls: usize) -> Self {
        self.concurrency_max = calls;
        self
    }

    /// Sets the maximum number of records passed to a [`crate::BatchHandler`]. The default is 100.
    pub fn batch_records_max(mut self, records: usize) -> Self {
        if let Grouping::Batches(max) = &mut self.grouping {
            *max = records;
        }
        self
    }

    /// Sets how transient failures are retried before the record goes to the dead-letter topic. The
    /// default retries after 1 s, 2 s and 4 s. Other keys are processed meanwhile.
    pub fn retry(mut self, retry: Retry) -> Self {
        self.retry = retry;
        self
    }

    /// Sets how often the runner retries after the handler has reported that a service it depends
    /// on is down. By default, the backoff starts at 1 s and doubles up to 8 s. A shorter backoff
    /// detects recovery sooner, but makes more calls.
    ///
    /// The runner retries until the service is back, so it ignores the retry count in `probe`. If
    /// `probe` sets no maximum backoff, the maximum is 1 min.
    pub fn probe(mut self, probe: Retry) -> Self {
        self.probe = probe;
        self
    }

    /// Sets where failed records go. The default is `<topic>.dlq`, which is created if needed.
    pub fn dead_letters(mut self, dead_letters: DeadLetters) -> Self {
        self.dead_letters = dead_letters;
        self
    }

    /// Sets how long a stopping runner waits for running handler calls. The default is 30 s. Calls
    /// that take longer are cancelled, and their records are redelivered.
    pub fn stop_timeout(mut self, within: Duration) -> Self {
        self.stop_timeout = within;
        self
    }

    /// Stops the runner when `until` resolves, for example on a shutdown signal.
    pub fn until(mut self, until: impl Future<Output = ()> + Send + 'static) -> Self {
        self.until = Box::pin(until);
        self
    }

    /// Validates the settings, ensures that the dead-letter topics exist, and starts the runner.
    ///
    /// This method is cancel safe: at worst, it leaves an empty dead-letter topic.
    ///
    /// # Errors
    /// If a setting is missing or invalid, a dead-letter topic is missing and may not be created,
    /// or no broker responds. With ACLs, the runner needs Write on its dead-letter topics, and
    /// Create on those that are missing, unless it uses [`DeadLetters::nowhere`].
    pub async fn build(self) -> Result<Runner, Error> {
        let topics = self.topics?;
        if self.concurrency_max == 0 || self.concurrency_max > Semaphore::MAX_PERMITS {
            let value = self.concurrency_max.to_string();
            return Err(invalid("concurrency_max", &value, "must be greater than 0"));
        }
        if let Grouping::Batches(0) = self.grouping {
            return Err(invalid("batch_records_max", "0", "must be greater than 0"));
        }
        let within = self.consumer.drain_timeout();
        let in_flight = InFlight::new(within);
        let outbox = self.transactional.is_some().then(Outbox::default);
        let consumer = match outbox.clone() {
            Some(outbox) => self.consumer.listener(FlushOnRevoke {
                in_flight: in_flight.clone(),
                outbox,
                within,
            }),
            None => self.consumer.listener(in_flight.clone()),
        };
        consumer.check()?;
        let group = consumer.group().to_owned();
        let dlq = DeadLetterWriter::open(self.dead_letters, &self.client, &topics).await?;
        let policy = CallPolicy {
            retry: self.retry,
            probe: self.probe,
            breaker: Breaker::new(),
            slots: Semaphore::new(self.concurrency_max),
            counters: Counters::default(),
        };
        let clock = Arc::clone(&self.client.environment().clock);
        let shared =
            Arc::new(Shared { policy, in_flight, call: self.call, dlq, outbox, clock, group });
        let producer = match self.transactional {
            Some((id, producer)) => Some(producer.build_transactional(&id).await?),
            None => None,
        };
        let consumer = consumer.build().await?;
        let dispatcher = Dispatcher::new(consumer, producer, Arc::clone(&shared), self.grouping);
        let (stop, stopped) = watch::channel(false);
        let stop_timeout = self.stop_timeout;
        let stopping = stopping(self.until, stopped);
        let task = tokio::spawn(dispatcher.run(stopping, stop_timeout));
        Ok(Runner { stop, task, shared })
    }
}

/// Resolves when the runner must stop.
async fn stopping(until: Until, mut stopped: watch::Receiver<bool>) {
    tokio::select! {
        biased;
        // `wait_for` fails if the `Runner` handle was dropped, which also means stop.
        _ = stopped.wait_for(|stop| *stop) => {}
        () = until => {}
    }
}

impl fmt::Debug for RunnerBuilder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RunnerBuilder")
            .field("consumer", &self.consumer)
            .field("dead_letters", &self.dead_letters)
            .finish_non_exhaustive()
    }
}
