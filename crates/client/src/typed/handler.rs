//! Handlers that take decoded records, for runners and queue workers.

use std::sync::Arc;

use super::{Decode, DecodeError, Typed};
use crate::{BatchHandler, Handler, HandlerError, ReadRecord, Record, Transform};

/// Returns a handler that decodes each record and passes it to `handle`, for
/// [`Client::run`](crate::Client::run) and [`Queue::worker`](crate::queue::Queue::worker).
///
/// A record that cannot be decoded is dead-lettered at once. If the schema registry is unavailable, the
/// runner or worker pauses instead. Each call gets its own clone of `handle`, as with
/// [`handler_fn`](crate::handler_fn).
pub fn handler<T, R>(
    codec: impl Decode<T>,
    handle: impl FnOnce(Typed<T>) -> R + Clone + Send + Sync + 'static,
) -> impl Handler
where
    T: Send + 'static,
    R: Future<Output = Result<(), HandlerError>> + Send,
{
    let codec = Arc::new(codec);
    move |record| {
        let (codec, handle) = (Arc::clone(&codec), handle.clone());
        async move {
            let typed = decode(&*codec, record).await?;
            handle(typed).await
        }
    }
}

/// Like [`handler`], for [`Client::run_batches`](crate::Client::run_batches). If a record cannot be
/// decoded, the others of its batch are handled one by one.
pub fn batch_handler<T, R>(
    codec: impl Decode<T>,
    handle: impl FnOnce(Vec<Typed<T>>) -> R + Clone + Send + Sync + 'static,
) -> impl BatchHandler
where
    T: Send + 'static,
    R: Future<Output = Result<(), HandlerError>> + Send,
{
    let codec = Arc::new(codec);
    move |records: Vec<ReadRecord>| {
        let (codec, handle) = (Arc::clone(&codec), handle.clone());
        async move {
            let mut batch = Vec::with_capacity(records.len());
            for record in records {
                batch.push(decode(&*codec, record).await?);
            }
            handle(batch).await
        }
    }
}

/// Like [`handler`], for [`Client::run_exactly_once`](crate::Client::run_exactly_once).
pub fn transform<T, R>(
    codec: impl Decode<T>,
    transform: impl FnOnce(Typed<T>) -> R + Clone + Send + Sync + 'static,
) -> impl Transform
where
    T: Send + 'static,
    R: Future<Output = Result<Vec<Record>, HandlerError>> + Send,
{
    let codec = Arc::new(codec);
    move |record| {
        let (codec, transform) = (Arc::clone(&codec), transform.clone());
        async move {
            let typed = decode(&*codec, record).await?;
            transform(typed).await
        }
    }
}

async fn decode<T>(codec: &impl Decode<T>, record: ReadRecord) -> Result<Typed<T>, HandlerError> {
    let value = record.decode(codec).await.map_err(DecodeError::for_handler)?;
    Ok(Typed { value, record })
}
