//! Configures and starts a [`Runner`].

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use tidelog_types::TopicName;
use tidelog_types::batch::BATCH_BYTES_MAX;
use tokio::sync::{Semaphore, watch};

use super::attempts::{CallPolicy, Retry};
use super::breaker::Breaker;
use super::call::Call;
use super::dead_letter::{DeadLetterWriter, DeadLetters};
use super::dispatch::Dispatcher;
use super::lanes::Grouping;
use super::outbox::Outbox;
use super::stats::Counters;
use super::work::Shared;
use super::{Runner, RunnerHandle};
use crate::monitor::EventKind;
use crate::settings::{FOREVER, invalid};
use crate::{Client, ConsumerBuilder, Error, IntoTopicName, ProducerBuilder, StartPolicy};

/// The default maximum number of records passed to a batch handler in one call.
const BATCH_RECORDS: usize = 100;

type Until = Pin<Box<dyn Future<Output = ()> + Send>>;

/// Configures and starts a [`Runner`].
#[derive(derive_more::Debug)]
#[must_use]
#[debug("RunnerBuilder {{ consumer: {consumer:?}, dead_letters: {dead_letters:?}, .. }}")]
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
    /// Writes the dead letters, and in exactly-once mode also the handler's output.
    producer: ProducerBuilder,
    transactional_id: Option<String>,
    /// A setting that does not apply to this kind of handler.
    ignored: Option<&'static str>,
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
        let grouping = Grouping::Batches { max: BATCH_RECORDS, min: 1, wait: Duration::ZERO };
        Self::new(client, group, topics, Call::batches(handler), grouping)
    }

    pub(crate) fn exactly_once<T: IntoTopicName>(
        client: &Client,
        group: String,
        topics: impl IntoIterator<Item = T>,
        transactional_id: String,
        handler: impl super::Transform,
    ) -> Self {
        let builder = Self::new(client, group, topics, Call::transform(handler), Grouping::Records);
        Self { transactional_id: Some(transactional_id), ..builder }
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
            producer: large_producer(client),
            transactional_id: None,
            ignored: None,
        }
    }

    /// Sets where to start in partitions that have no committed offset. This setting is required.
    pub fn start(self, start: StartPolicy) -> Self {
        self.consumer(|consumer| consumer.start(start))
    }

    /// Configures the underlying consumer.
    pub fn consumer(mut self, set_up: impl FnOnce(ConsumerBuilder) -> ConsumerBuilder) -> Self {
        self.consumer = set_up(self.consumer);
        self
    }

    /// Configures the producer of the dead letters, and of the output of [`Client::run_exactly_once`].
    pub fn producer(mut self, set_up: impl FnOnce(ProducerBuilder) -> ProducerBuilder) -> Self {
        self.producer = set_up(self.producer);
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
        match &mut self.grouping {
            Grouping::Batches { max, .. } => *max = records,
            Grouping::Records => self.ignored = Some("batch_records_max"),
        }
        self
    }

    /// Makes a batch wait until it has this many records, or its first record has waited for `within`.
    /// By default, a call starts as soon as it can, with all the records that have arrived by then.
    ///
    /// ```no_run
    /// # fn example(runner: tidelog_client::RunnerBuilder) {
    /// let runner = runner.batch_records_max(1_000).batch_records_min(1_000, std::time::Duration::from_secs(2));
    /// # }
    /// ```
    pub fn batch_records_min(mut self, records: usize, within: Duration) -> Self {
        match &mut self.grouping {
            Grouping::Batches { min, wait, .. } => (*min, *wait) = (records, within.min(FOREVER)),
            Grouping::Records => self.ignored = Some("batch_records_min"),
        }
        self
    }

    /// Cancels a handler call that takes longer than this, which counts as a transient failure. By
    /// default there is no timeout, but a call is reported after 30 s.
    pub fn handler_timeout(mut self, within: Duration) -> Self {
        self.call.timeout = Some(within);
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
        match self.grouping {
            Grouping::Batches { max: 0, .. } => {
                return Err(invalid("batch_records_max", "0", "must be greater than 0"));
            }
            Grouping::Batches { max, min, .. } if min > max => {
                return Err(invalid(
                    "batch_records_min",
                    &min.to_string(),
                    format!("must not exceed batch_records_max ({max})"),
                ));
            }
            _ => {}
        }
        // A transaction commits a record's output only together with its offset.
        let consumer = self.consumer.for_runner(self.transactional_id.is_none());
        consumer.check()?;
        let group = consumer.group().to_owned();
        let (letters, transactional) = match self.transactional_id {
            Some(id) => (large_producer(&self.client), Some((id, self.producer))),
            None => (self.producer, None),
        };
        let dlq = DeadLetterWriter::open(self.dead_letters, &self.client, &topics, letters).await?;
        let producer = match transactional {
            Some((id, producer)) => Some(producer.build_transactional(&id).await?),
            None => None,
        };
        let consumer = consumer.build().await?;
        let reporter = Arc::clone(consumer.handle().reporter());
        if let Some(setting) = self.ignored {
            reporter
                .report(EventKind::SettingIgnored, format_args!("{setting} needs a batch handler"));
        }
        let shared = Arc::new(Shared {
            consumer: consumer.handle(),
            policy: CallPolicy {
                retry: self.retry,
                probe: self.probe,
                breaker: Breaker::new(reporter),
                slots: Arc::new(Semaphore::new(self.concurrency_max)),
                counters: Arc::new(Counters::default()),
            },
            call: self.call,
            dlq,
            outbox: producer.is_some().then(Outbox::default),
            clock: Arc::clone(&self.client.environment().clock),
            group,
        });
        let (stop, stopped) = watch::channel(false);
        let handle = RunnerHandle::new(&shared, stop);
        let dispatcher = Dispatcher::new(consumer, producer, shared, self.grouping);
        let task = tokio::spawn(dispatcher.run(stopping(self.until, stopped), self.stop_timeout));
        Ok(Runner { handle, task })
    }
}

/// Returns a builder for a producer that accepts any record that the runner has received.
fn large_producer(client: &Client) -> ProducerBuilder {
    client.producer().record_bytes_max(BATCH_BYTES_MAX)
}

/// Resolves when the runner must stop.
async fn stopping(until: Until, mut stopped: watch::Receiver<bool>) {
    tokio::select! {
        biased;
        _ = stopped.wait_for(|stop| *stop) => {}
        () = until => {}
    }
}
