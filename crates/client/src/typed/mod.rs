//! Sends and receives your own types.
//!
//! A codec converts between a type and a record's value. `Json`, `Protobuf` and `Avro` each need the
//! Cargo feature of that name, and `json` is on by default. [`Registry`] adds schema ids in Confluent's
//! wire format. For another format, implement [`Encode`] and [`Decode`].
//!
//! ```no_run
//! # #[cfg(feature = "json")]
//! # async fn example(client: tidelog_client::Client) -> Result<(), tidelog_client::BoxError> {
//! use tidelog_client::StartPolicy;
//! use tidelog_client::typed::{self, Json, Typed};
//!
//! #[derive(serde::Serialize, serde::Deserialize)]
//! struct Order {
//!     cents: u64,
//! }
//!
//! let orders = client.producer().build().await?.typed("orders", Json)?;
//! orders.send("c42", &Order { cents: 250 }).await?;
//!
//! let bill = typed::handler(Json, async |order: Typed<Order>| {
//!     println!("{} cents at offset {}", order.cents, order.record.offset);
//!     Ok(())
//! });
//! client.run("billing", ["orders"], bill).start(StartPolicy::Earliest).build().await?.wait().await?;
//! # Ok(()) }
//! ```

#[cfg(feature = "avro")]
mod avro;
mod consumer;
mod error;
mod handler;
#[cfg(feature = "json")]
mod json;
mod producer;
#[cfg(feature = "protobuf")]
mod protobuf;
mod registry;

use bytes::Bytes;
use tidelog_types::{Offset, TopicName};

#[cfg(feature = "avro")]
pub use self::avro::Avro;
pub use self::consumer::{RecvError, TypedConsumer};
pub use self::error::{CodecError, DecodeError};
pub use self::handler::{batch_handler, handler, transform};
#[cfg(feature = "json")]
pub use self::json::Json;
pub use self::producer::{SendError, TypedProducer};
#[cfg(feature = "protobuf")]
pub use self::protobuf::Protobuf;
pub use self::registry::Registry;
use crate::{ReadRecord, Record};

/// Converts a `T` to a record's value.
pub trait Encode<T: ?Sized>: Send + Sync + 'static {
    /// Returns the bytes of `value` for a record of `topic`.
    fn encode(
        &self,
        topic: &TopicName,
        value: &T,
    ) -> impl Future<Output = Result<Bytes, CodecError>> + Send;
}

/// Converts a record's value to a `T`.
///
/// ```
/// use tidelog_client::ReadRecord;
/// use tidelog_client::typed::{CodecError, Decode};
///
/// struct Text;
///
/// impl Decode<String> for Text {
///     async fn decode(&self, record: &ReadRecord) -> Result<String, CodecError> {
///         let bytes = record.value.as_ref().ok_or(CodecError::Tombstone)?;
///         String::from_utf8(bytes.to_vec()).map_err(CodecError::invalid)
///     }
/// }
/// ```
pub trait Decode<T>: Send + Sync + 'static {
    /// Returns the value of `record`. The future may be dropped and the call repeated.
    fn decode(&self, record: &ReadRecord) -> impl Future<Output = Result<T, CodecError>> + Send;
}

/// Decodes a tombstone as `None`, and any other record with the inner codec.
#[derive(Clone, Copy, Debug, Default)]
pub struct Nullable<C>(pub C);

impl<T, C: Decode<T>> Decode<Option<T>> for Nullable<C> {
    async fn decode(&self, record: &ReadRecord) -> Result<Option<T>, CodecError> {
        match record.value {
            Some(_) => self.0.decode(record).await.map(Some),
            None => Ok(None),
        }
    }
}

/// A decoded value with its record. It dereferences to the value.
#[derive(Clone, Debug, PartialEq, Eq, derive_more::Deref)]
#[non_exhaustive]
pub struct Typed<T, R = ReadRecord> {
    /// The value.
    #[deref]
    pub value: T,
    /// The record, with its key, headers and position.
    pub record: R,
}

impl<T> Typed<T> {
    /// Pairs a value with an empty record, for the unit test of a handler. Replace
    /// [`Typed::record`] if the handler reads it.
    ///
    /// ```
    /// let cents = tidelog_client::typed::Typed::new(250);
    /// assert_eq!((*cents, cents.record.offset.0), (250, 0));
    /// ```
    pub fn new(value: T) -> Self {
        let record = ReadRecord::from_record(Record::to("test"), Offset::ZERO);
        Self { value, record: record.expect("the topic name is valid") }
    }
}

impl ReadRecord {
    /// Decodes the record's value, for example after a [`Reader`](crate::Reader) has returned it.
    ///
    /// # Errors
    /// If the codec fails. The error names the record's position.
    pub async fn decode<T>(&self, codec: &impl Decode<T>) -> Result<T, DecodeError> {
        let failed =
            |source| DecodeError { partition: self.topic_partition(), offset: self.offset, source };
        codec.decode(self).await.map_err(failed)
    }
}

/// Returns the value of a record that must have one.
#[cfg(any(feature = "avro", feature = "json", feature = "protobuf"))]
fn payload(record: &ReadRecord) -> Result<&Bytes, CodecError> {
    record.value.as_ref().ok_or(CodecError::Tombstone)
}
