//! State that is computed from the events of one key, and the commands that add to those events.

use std::time::Duration;

use bytes::Bytes;
use tidelog_types::{Offset, queue};
use tokio::time::{Instant, sleep};

use super::snapshots::Snapshots;
use super::{BoxError, Event};
use crate::keys::{Append, AppendError, Conflict, Expect, Keys, Token};
use crate::{Client, Error, IntoTopicName, ReadRecord};

/// The longest pause after a conflict.
const CONFLICT_PAUSE_MAX: Duration = Duration::from_millis(200);

/// The state of one key of a versioned topic. The default is the state before the first event.
pub trait Aggregate: Default + Send + Sync + 'static {
    /// What an application asks for.
    type Command: Send + Sync;
    /// What has happened.
    type Event: DomainEvent;
    /// Why a command is refused.
    type Rejection: Send;

    /// Increase this whenever the snapshot or [`Aggregate::evolve`] changes. Snapshots with another
    /// number are ignored.
    const SNAPSHOT_FORMAT: u32 = 1;

    /// Returns the events that a command leads to. After a conflict, this is called again with a newer
    /// state, so it must have no side effects.
    ///
    /// # Errors
    /// If the state does not allow the command.
    fn decide(&self, command: &Self::Command) -> Result<Vec<Self::Event>, Self::Rejection>;

    /// Applies an event.
    fn evolve(&mut self, event: &Self::Event);

    /// Encodes the state, for [`Aggregates::snapshots`].
    fn to_snapshot(&self) -> Option<Vec<u8>> {
        None
    }

    /// The inverse of [`Aggregate::to_snapshot`].
    fn from_snapshot(_snapshot: &[u8]) -> Option<Self> {
        None
    }
}

/// An application's own event type.
pub trait DomainEvent: Sized + Send + Sync {
    /// Encodes the event.
    ///
    /// # Errors
    /// If its data cannot be serialized.
    fn encode(&self) -> Result<Event, BoxError>;

    /// Decodes an event. Stored events never change, so this is where an old
    /// [schema version](Event::schema_version) is converted.
    ///
    /// # Errors
    /// If the event is unknown or malformed.
    fn decode(event: &Event) -> Result<Self, BoxError>;
}

/// Loads the aggregates of a topic and executes their commands, from [`Client::aggregates`]. It is cheap
/// to clone.
#[derive(derive_more::Debug)]
#[debug("Aggregates {{ keys: {keys:?}, .. }}")]
pub struct Aggregates<A: Aggregate> {
    pub(super) client: Client,
    pub(super) keys: Keys,
    snapshots: Option<Snapshots>,
    /// How long a queue on the topic holds back an event.
    pub(super) delay: fn(&A::Event) -> Option<Duration>,
}

/// An aggregate's state at a version.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Loaded<A> {
    /// The state.
    pub state: A,
    /// The number of its events.
    pub version: u64,
    /// The offset after its last event.
    pub(super) end: Offset,
}

/// The result of an accepted command.
#[derive(Debug)]
#[non_exhaustive]
pub struct Executed<A: Aggregate> {
    /// The state after the command.
    pub state: A,
    /// The version after the command.
    pub version: u64,
    /// The command's events.
    pub events: Vec<A::Event>,
    /// Lets a read see those events. It is empty if there are none.
    pub token: Token,
}

/// Why an aggregate could not be loaded or saved.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum LoadError {
    /// A call to the cluster failed.
    #[error(transparent)]
    Client(#[from] Error),
    /// An event could not be encoded or decoded, or is missing from the topic.
    #[error("version {version} of the aggregate: {cause}")]
    Event {
        /// The event's version.
        version: u64,
        /// What is wrong with it.
        cause: BoxError,
    },
}

/// Why a command was not executed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ExecuteError<R> {
    /// The aggregate refused the command. Nothing was written.
    #[error("{0}")]
    Rejected(R),
    /// Other writers kept changing the aggregate until the request timeout. Nothing was written.
    #[error(transparent)]
    Contended(Conflict),
    /// The aggregate could not be loaded or saved. See [`Error::maybe_written`].
    #[error(transparent)]
    Failed(#[from] LoadError),
}

impl Client {
    /// Returns the aggregates in `topic`, which must have `key.versions` and must not be compacted.
    #[must_use]
    pub fn aggregates<A: Aggregate>(&self, topic: impl IntoTopicName) -> Aggregates<A> {
        Aggregates {
            client: self.clone(),
            keys: self.keys(topic),
            snapshots: None,
            delay: |_| None,
        }
    }
}

impl<A: Aggregate> Aggregates<A> {
    /// Saves a snapshot after every so many events, so that loading reads only the later ones. `topic`
    /// should be compacted, must have `key.index`, and must not be shared with other aggregates.
    #[must_use]
    pub fn snapshots(self, topic: impl IntoTopicName, every: u64) -> Self {
        Self {
            snapshots: Some(Snapshots { keys: self.client.keys(topic), every: every.max(1) }),
            ..self
        }
    }

    /// Returns the current state of the aggregate with this key.
    ///
    /// # Errors
    /// See [`LoadError`].
    pub async fn load(&self, key: impl Into<Bytes>) -> Result<Loaded<A>, LoadError> {
        let key = key.into();
        let mut loaded = self.start(&key).await;
        self.catch_up(&key, &mut loaded, None).await?;
        Ok(loaded)
    }

    /// Decides a command on the current state and appends its events. If another writer appends
    /// first, the command is decided again.
    ///
    /// # Errors
    /// See [`ExecuteError`]. After an error with [`Error::maybe_written`], the events may exist. To
    /// repeat such a command safely, give it an id, and let [`Aggregate::decide`] ignore known ids.
    pub async fn execute(
        &self,
        key: impl Into<Bytes>,
        command: &A::Command,
    ) -> Result<Executed<A>, ExecuteError<A::Rejection>> {
        let key = key.into();
        let executed = self.run(&key, self.start(&key).await, command, None).await?;
        Ok(executed.expect("only a command with an input is skipped"))
    }

    async fn start(&self, key: &Bytes) -> Loaded<A> {
        match &self.snapshots {
            Some(snapshots) => snapshots.load(&self.keys, key).await.unwrap_or_default(),
            None => Loaded::default(),
        }
    }

    /// Executes a command, unless one of the events after `loaded` is the reaction to `input`.
    pub(super) async fn run(
        &self,
        key: &Bytes,
        mut loaded: Loaded<A>,
        command: &A::Command,
        input: Option<&ReadRecord>,
    ) -> Result<Option<Executed<A>>, ExecuteError<A::Rejection>> {
        let (cluster, mut pause) = (self.client.cluster(), Duration::from_millis(2));
        let deadline = Instant::now() + cluster.request_timeout();
        loop {
            if self.catch_up(key, &mut loaded, input).await? {
                return Ok(None);
            }
            let events = loaded.state.decide(command).map_err(ExecuteError::Rejected)?;
            if events.is_empty() {
                let Loaded { state, version, .. } = loaded;
                return Ok(Some(Executed { state, version, events, token: Token::default() }));
            }
            match self.keys.append(self.encode(key, loaded.version, &events, input)?).await {
                Ok(appended) => {
                    events.iter().for_each(|event| loaded.state.evolve(event));
                    let count = events.len() as u64;
                    (loaded.version, loaded.end) =
                        (loaded.version + count, appended.offset.plus(count));
                    if let Some(snapshots) =
                        self.snapshots.as_ref().filter(|it| loaded.version % it.every < count)
                    {
                        snapshots.save(key, &loaded).await;
                    }
                    let Loaded { state, version, .. } = loaded;
                    return Ok(Some(Executed { state, version, events, token: appended.token }));
                }
                Err(AppendError::Conflict(conflict)) if Instant::now() >= deadline => {
                    return Err(ExecuteError::Contended(conflict));
                }
                // A random pause keeps the competing writers from colliding again.
                Err(AppendError::Conflict(_)) => {
                    sleep(pause * (cluster.environment().entropy.next() % 256) as u32 / 256).await
                }
                Err(AppendError::Client(error)) => return Err(LoadError::Client(error).into()),
            }
            pause = (pause * 2).min(CONFLICT_PAUSE_MAX);
        }
    }

    /// Applies the events after `loaded`. Returns whether one of them is the reaction to `input`.
    pub(super) async fn catch_up(
        &self,
        key: &Bytes,
        loaded: &mut Loaded<A>,
        input: Option<&ReadRecord>,
    ) -> Result<bool, LoadError> {
        let (mut history, mut has_seen_input) =
            (self.keys.history(key.clone()).offsets(loaded.end..), false);
        while let Some(record) = history.next().await? {
            let version = loaded.version + 1;
            let invalid = |cause| LoadError::Event { version, cause };
            if record.version() != version {
                let cause = format!(
                    "found version {} instead: the topic needs key.versions, and must not be \
                     compacted or trimmed",
                    record.version()
                );
                return Err(invalid(cause.into()));
            }
            let event = record.event().ok_or_else(|| invalid("it is not a CloudEvent".into()))?;
            loaded.state.evolve(&A::Event::decode(&event).map_err(invalid)?);
            (loaded.version, loaded.end) = (version, record.offset.next());
            has_seen_input |= input.is_some_and(|input| event.reacts_to(input));
        }
        Ok(has_seen_input)
    }

    fn encode(
        &self,
        key: &Bytes,
        version: u64,
        events: &[A::Event],
        input: Option<&ReadRecord>,
    ) -> Result<Append, LoadError> {
        let mut append = Append::new().expect(key.clone(), Expect::Version(version));
        for (event, version) in events.iter().zip(version + 1..) {
            let encoded = event.encode().map_err(|cause| LoadError::Event { version, cause })?;
            append = append.event(key.clone(), input.into_iter().fold(encoded, Event::reacting_to));
            if let Some(delay) = (self.delay)(event) {
                let now = self.client.environment().clock.now().0;
                let due = now.saturating_add(i64::try_from(delay.as_millis()).unwrap_or(i64::MAX));
                append = append.header(queue::DELIVER_AT, due.to_string());
            }
        }
        Ok(append)
    }
}

impl<A: Aggregate> Clone for Aggregates<A> {
    fn clone(&self) -> Self {
        Self {
            client: self.client.clone(),
            keys: self.keys.clone(),
            snapshots: self.snapshots.clone(),
            delay: self.delay,
        }
    }
}
