//! Aggregates whose events make something happen.
//!
//! A saga's topic is its own outbox. A queue on that topic delivers each event to a worker, which
//! performs it and executes the result as the saga's next command. So a decision and the intent to act
//! on it are one write, and no crash can separate them.

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tidelog_types::{ErrorCode, InvalidTopicName, TopicName};

use super::{Aggregate, Aggregates, DomainEvent, ExecuteError, Executed, LoadError, Loaded};
use crate::admin::NewTopic;
use crate::queue::{NewQueue, Queue, Worker};
use crate::{Client, Error, Handler, HandlerError, IntoTopicName, Position, ReadRecord};

/// An aggregate that drives a process. Compensation is part of [`Aggregate::decide`], like any other step.
pub trait Saga: Aggregate {
    /// Returns whether and when an event is to be performed.
    fn schedule(event: &Self::Event) -> Schedule;
}

/// When a saga's event is performed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Schedule {
    /// The event only records a fact.
    Never,
    /// The event is a step to take.
    Now,
    /// The event is a timer. It cannot be cancelled, so [`Aggregate::decide`] must
    /// ignore a timer that no longer matters.
    After(Duration),
}

/// An event to perform.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Effect<S: Saga> {
    /// The saga's key.
    pub key: Bytes,
    /// `TOPIC/KEY/VERSION`, which is the same in every attempt. Pass it on as an idempotency key.
    pub id: String,
    /// The event.
    pub event: S::Event,
    /// The saga's current state, which may include later events.
    pub state: S,
}

/// Starts the sagas of a topic and performs their steps, from [`Client::sagas`]. It is cheap to clone.
#[derive(Debug)]
pub struct Sagas<S: Saga> {
    aggregates: Aggregates<S>,
    topic: Result<TopicName, InvalidTopicName>,
}

impl Client {
    /// Returns the sagas in `topic`.
    #[must_use]
    pub fn sagas<S: Saga>(&self, topic: impl IntoTopicName) -> Sagas<S> {
        let topic = topic.into_topic_name();
        let mut aggregates = self.aggregates(Named(topic.clone()));
        aggregates.delay = |event| match S::schedule(event) {
            Schedule::After(delay) => Some(delay),
            _ => None,
        };
        Sagas { aggregates, topic }
    }
}

struct Named(Result<TopicName, InvalidTopicName>);

impl IntoTopicName for Named {
    fn into_topic_name(self) -> Result<TopicName, InvalidTopicName> {
        self.0
    }
}

impl<S: Saga> Sagas<S> {
    /// Creates the topic and its queue, unless they exist. The queue has the topic's name. If a worker
    /// dies, its steps are taken over after `lease`, which also limits the backoff of a failed step.
    ///
    /// # Errors
    /// If the client lacks a permission, or no broker responds in time.
    pub async fn create(&self, partitions: u32, lease: Duration) -> Result<(), Error> {
        let (client, name) = (&self.aggregates.client, self.topic.clone()?);
        let topic =
            NewTopic::new(name.clone()).partitions(partitions).config("key.versions", "true");
        for (_, created) in client.admin().create_topics([topic]).await? {
            tolerate(created, ErrorCode::TopicAlreadyExists)?;
        }
        // A saga must not lose a step, so only a poison error dead-letters one.
        let queue = NewQueue::new()
            .topic(name.as_str())
            .start(Position::Earliest)
            .lease(lease)
            .backoff_min(lease.min(Duration::from_secs(1)))
            .backoff_max(lease)
            .delivery_limit(0);
        tolerate(self.queue().create(queue).await, ErrorCode::DuplicateResource)
    }

    /// Returns the queue that delivers the sagas' events.
    #[must_use]
    pub fn queue(&self) -> Queue {
        self.aggregates.client.queue(self.topic.as_ref().map_or("", TopicName::as_str))
    }

    /// Returns the current state of the saga with this key.
    ///
    /// # Errors
    /// See [`LoadError`].
    pub async fn load(&self, key: impl Into<Bytes>) -> Result<Loaded<S>, LoadError> {
        self.aggregates.load(key).await
    }

    /// Executes a command, such as the one that starts a saga.
    ///
    /// # Errors
    /// See [`ExecuteError`].
    pub async fn execute(
        &self,
        key: impl Into<Bytes>,
        command: &S::Command,
    ) -> Result<Executed<S>, ExecuteError<S::Rejection>> {
        self.aggregates.execute(key, command).await
    }

    /// Executes the command that a consumed record stands for. Returns `None` if the saga has already
    /// reacted to that record, or to an event with the same source and id.
    ///
    /// # Errors
    /// See [`ExecuteError`].
    pub async fn handle(
        &self,
        key: impl Into<Bytes>,
        command: &S::Command,
        input: &ReadRecord,
    ) -> Result<Option<Executed<S>>, ExecuteError<S::Rejection>> {
        self.aggregates.run(&key.into(), Loaded::default(), command, Some(input)).await
    }

    /// Returns a worker that calls `perform` for each scheduled event, and executes the command that it
    /// returns. Any number of workers can run at once.
    ///
    /// A crash can repeat an effect, so `perform` must be idempotent. Its command takes effect once.
    /// If the saga rejects that command, the event is dead-lettered.
    pub fn worker<P, F>(&self, perform: P) -> Worker<impl Handler + use<S, P, F>>
    where
        S::Rejection: Display,
        P: Fn(Effect<S>) -> F + Send + Sync + 'static,
        F: Future<Output = Result<Option<S::Command>, HandlerError>> + Send,
    {
        let shared = Arc::new((self.clone(), perform));
        self.queue().worker(move |record| {
            let shared = Arc::clone(&shared);
            async move { shared.0.step(&record, &shared.1).await }
        })
    }

    async fn step<F>(
        &self,
        record: &ReadRecord,
        perform: impl Fn(Effect<S>) -> F,
    ) -> Result<(), HandlerError>
    where
        S::Rejection: Display,
        F: Future<Output = Result<Option<S::Command>, HandlerError>>,
    {
        let event =
            record.event().ok_or_else(|| HandlerError::poison("the record is not a CloudEvent"))?;
        let (key, event) = (
            record.key.clone().unwrap_or_default(),
            S::Event::decode(&event).map_err(HandlerError::poison)?,
        );
        let mut loaded = Loaded::default();
        if S::schedule(&event) == Schedule::Never
            || self.aggregates.catch_up(&key, &mut loaded, Some(record)).await?
        {
            return Ok(());
        }
        let id = format!("{}/{}/{}", record.topic, key.escape_ascii(), record.version());
        let Some(command) =
            perform(Effect { key: key.clone(), id, event, state: loaded.state }).await?
        else {
            return Ok(());
        };
        match self.handle(key, &command, record).await {
            Ok(_) => Ok(()),
            Err(ExecuteError::Rejected(why)) => {
                Err(HandlerError::poison(format!("the saga rejected the result: {why}")))
            }
            Err(error) => Err(HandlerError::transient(error.to_string())),
        }
    }
}

impl<S: Saga> Clone for Sagas<S> {
    fn clone(&self) -> Self {
        Self { aggregates: self.aggregates.clone(), topic: self.topic.clone() }
    }
}

fn tolerate<T>(result: Result<T, Error>, code: ErrorCode) -> Result<(), Error> {
    match result {
        Err(error) if error.code() != Some(code) => Err(error),
        _ => Ok(()),
    }
}
