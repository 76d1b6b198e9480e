//! Follows the keys with a prefix, across broker failures.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use tidelog_proto::v1;
use tidelog_proto::v1::key_service_client::KeyServiceClient;
use tidelog_types::ErrorCode;
use tokio::time::sleep;
use tonic::Streaming;

use super::{Keys, Token, record, timeouts, token};
use crate::cluster::{ANY_BROKER, call};
use crate::{Error, ReadRecord};

/// The pause before a broken stream is opened again.
const REOPEN_PAUSE: Duration = Duration::from_millis(100);

/// What a [`Watch`] reports.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Change {
    /// A key has this value, or is deleted if the record is a tombstone.
    Record(ReadRecord),
    /// The records so far add up to the current values. It is reported once, and again after a reset.
    CaughtUp,
    /// Some changes cannot be read any more. Discard what you have: all current values follow.
    Reset,
}

/// The current values of the keys with a prefix, and then their changes, from [`Keys::watch`].
#[derive(Debug)]
#[must_use]
pub struct Watch {
    keys: Keys,
    prefix: Bytes,
    stream: Option<Streaming<v1::KeyWatchResponse>>,
    changes: VecDeque<Change>,
    /// Covers what was returned to the caller.
    token: Option<Token>,
    /// Also covers `changes`.
    received: Option<Token>,
    /// Whether the caller has records that no token covers.
    is_partial: bool,
    has_caught_up: bool,
}

impl Keys {
    /// Watches the keys that start with `prefix`. It starts from all acknowledged writes in all
    /// partitions, regardless of [`Keys::in_partition`] and [`Keys::after_group`].
    pub fn watch(&self, prefix: impl Into<Bytes>) -> Watch {
        Watch {
            keys: self.clone(),
            prefix: prefix.into(),
            stream: None,
            changes: VecDeque::new(),
            token: None,
            received: None,
            is_partial: false,
            has_caught_up: false,
        }
    }
}

impl Watch {
    /// Reports only the changes since the [`Watch::token`] of an earlier watch with the same prefix.
    pub fn resume(mut self, token: Token) -> Self {
        (self.token, self.received) = (Some(token.clone()), Some(token));
        self
    }

    /// Returns a token from which another watch continues with the next change. There is none until
    /// this watch has caught up, unless it was resumed.
    #[must_use]
    pub fn token(&self) -> Option<&Token> {
        self.token.as_ref()
    }

    /// Waits for the next change. This method is cancel safe.
    ///
    /// # Errors
    /// If the topic has no index or is deleted, or no broker responds in time. The next call tries
    /// again.
    pub async fn next(&mut self) -> Result<Change, Error> {
        loop {
            if let Some(change) = self.changes.pop_front() {
                self.advance_token(&change);
                return Ok(change);
            }
            self.token.clone_from(&self.received);
            let result = match &mut self.stream {
                Some(stream) => match stream.message().await {
                    Ok(Some(response)) => self.receive(response),
                    Ok(None) => Err(Error::unavailable(ANY_BROKER, "the watch has ended")),
                    Err(status) => Err(Error::from_status(ANY_BROKER, &status)),
                },
                None => self.open().await,
            };
            let Err(error) = result else { continue };
            let was_open = self.stream.take().is_some();
            let is_expired = error.code() == Some(ErrorCode::OffsetOutOfRange)
                && (was_open || self.received.is_some());
            if is_expired || self.is_partial {
                (self.token, self.received, self.is_partial, self.has_caught_up) =
                    (None, None, false, false);
                self.changes.push_back(Change::Reset);
            }
            let reopens = is_expired || (was_open && error.is_retriable());
            if !reopens {
                return Err(error);
            }
            sleep(REOPEN_PAUSE).await;
        }
    }

    /// Makes the token cover a change that is being returned.
    fn advance_token(&mut self, change: &Change) {
        match (&mut self.token, &self.received, change) {
            _ if self.changes.is_empty() => self.token.clone_from(&self.received),
            // With a token, the scan has ended, so a partition's records arrive in the order of the log.
            (Some(token), Some(received), Change::Record(record)) => {
                let mut groups = received.ends().map(|(group, _)| group);
                if let Some(group) = groups.find(|group| group.partition == record.partition) {
                    token.advance(group, record.offset.next());
                }
            }
            _ => {}
        }
    }

    async fn open(&mut self) -> Result<(), Error> {
        let (keys, resume) =
            (&self.keys, self.received.as_ref().map(Token::to_string).unwrap_or_default());
        let ((topic, preferred), (timeouts, _)) =
            (keys.route(None).await?, timeouts(keys.cluster.request_timeout()));
        let request =
            v1::KeyWatchRequest { topic: topic.to_string(), prefix: self.prefix.clone(), resume };
        self.stream = Some(
            call!(keys.cluster, &preferred, timeouts, KeyServiceClient::watch, request).await?,
        );
        Ok(())
    }

    fn receive(&mut self, response: v1::KeyWatchResponse) -> Result<(), Error> {
        let topic = self.keys.topic.as_ref().map_err(Clone::clone)?;
        for wire in response.records {
            self.changes.push_back(Change::Record(record(topic, wire)?));
        }
        if !response.token.is_empty() {
            self.received = Some(token(&response.token)?);
        }
        self.is_partial = self.received.is_none();
        if response.caught_up && !std::mem::replace(&mut self.has_caught_up, true) {
            self.changes.push_back(Change::CaughtUp);
        }
        Ok(())
    }
}
