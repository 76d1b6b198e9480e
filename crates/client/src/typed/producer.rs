//! Writes values of one type to one topic or queue.

use std::marker::PhantomData;
use std::sync::Arc;

use thiserror::Error as ThisError;
use tidelog_types::{InvalidTopicName, TopicName};

use super::{CodecError, Encode};
use crate::queue::{Message, Queue};
use crate::{IntoTopicName, ProduceError, Producer, Record, RecordMetadata};

/// Writes values of the type `T` to one topic, from [`Producer::typed`]. Clones are cheap.
#[derive(derive_more::Debug)]
#[debug("TypedProducer {{ topic: {topic:?}, .. }}")]
pub struct TypedProducer<T: ?Sized, C> {
    producer: Producer,
    topic: TopicName,
    codec: Arc<C>,
    value: PhantomData<fn(&T)>,
}

/// A value that was not written, or whose outcome is unknown.
#[derive(Debug, ThisError)]
#[non_exhaustive]
pub enum SendError {
    /// The value cannot be encoded, and was not sent.
    #[error("cannot encode the value")]
    Encode(#[from] CodecError),
    /// The write has failed.
    #[error(transparent)]
    Produce(#[from] ProduceError),
}

impl Producer {
    /// Returns a producer that encodes values with `codec`, and writes them to `topic`. It shares this
    /// producer's buffer.
    ///
    /// # Errors
    /// If the topic name is invalid.
    pub fn typed<T: ?Sized, C: Encode<T>>(
        &self,
        topic: impl IntoTopicName,
        codec: C,
    ) -> Result<TypedProducer<T, C>, InvalidTopicName> {
        let (producer, codec) = (self.clone(), Arc::new(codec));
        Ok(TypedProducer { producer, topic: topic.into_topic_name()?, codec, value: PhantomData })
    }
}

impl<T: ?Sized, C: Encode<T>> TypedProducer<T, C> {
    /// Writes a value under `key`, and waits for its acknowledgement.
    ///
    /// # Errors
    /// If the value cannot be encoded, or as for [`Producer::send`].
    pub async fn send(
        &self,
        key: impl AsRef<[u8]>,
        value: &T,
    ) -> Result<RecordMetadata, SendError> {
        let record = self.record(value).await?.key_from(key);
        Ok(self.producer.send(record).await?)
    }

    /// Encodes a value as a record without a key. Add a key or headers, and pass it to
    /// [`Producer::enqueue`] or to a transaction.
    ///
    /// # Errors
    /// If the value cannot be encoded.
    pub async fn record(&self, value: &T) -> Result<Record, CodecError> {
        Record::to(&self.topic).encode(&*self.codec, value).await
    }

    /// Returns the underlying producer.
    #[must_use]
    pub const fn producer(&self) -> &Producer {
        &self.producer
    }
}

impl Record {
    /// Sets the value to the encoding of `value`.
    ///
    /// # Errors
    /// If the codec fails, or the record's topic name is invalid.
    pub async fn encode<T: ?Sized>(
        self,
        codec: &impl Encode<T>,
        value: &T,
    ) -> Result<Self, CodecError> {
        let topic = self.topic.clone().map_err(CodecError::invalid)?;
        Ok(self.value(codec.encode(&topic, value).await?))
    }
}

impl Queue {
    /// Encodes a value as a message for this queue. A [`Registry`](super::Registry) names its subject
    /// after the queue's topic.
    ///
    /// # Errors
    /// If the codec fails. [`CodecError::Registry`] also stands for a queue that cannot be described.
    pub async fn message<T: ?Sized>(
        &self,
        codec: &impl Encode<T>,
        value: &T,
    ) -> Result<Message, CodecError> {
        let topic = &self.summary().await.map_err(CodecError::Registry)?.topic;
        codec.encode(topic, value).await.map(Message::new)
    }
}

impl<T: ?Sized, C> Clone for TypedProducer<T, C> {
    fn clone(&self) -> Self {
        let (producer, topic, codec) =
            (self.producer.clone(), self.topic.clone(), Arc::clone(&self.codec));
        Self { producer, topic, codec, value: PhantomData }
    }
}
