//! Makes one handler call, for a runner or a queue worker.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tokio::time::{Instant, timeout};

use super::{BatchHandler, Handler, HandlerError, HandlerErrorKind, Transform};
use crate::callback::{TIME_SLICE, supervise};
use crate::monitor::{EventKind, Reporter};
use crate::settings::FOREVER;
use crate::{ReadRecord, Record};

/// The future of one handler call. Only a [`Transform`] returns records.
type Running = BoxFuture<'static, Result<Vec<Record>, HandlerError>>;

/// A handler of any kind, with its timeout.
#[derive(Clone)]
pub(crate) struct Call {
    handler: Arc<dyn Fn(Vec<ReadRecord>) -> Running + Send + Sync>,
    pub(crate) timeout: Option<Duration>,
}

impl Call {
    pub(crate) fn records(handler: impl Handler) -> Self {
        let handler = Arc::new(handler);
        Self::transform(move |record| {
            let handler = Arc::clone(&handler);
            async move { Handler::handle(&*handler, record).await.map(|()| Vec::new()) }
        })
    }

    pub(super) fn transform(handler: impl Transform) -> Self {
        let handler = Arc::new(handler);
        Self::new(move |mut records| {
            let handler = Arc::clone(&handler);
            let record = records.pop().expect("this kind of handler gets one record");
            async move { as_cause(record, |record| Transform::transform(&*handler, record)).await }
                .boxed()
        })
    }

    pub(super) fn batches(handler: impl BatchHandler) -> Self {
        let handler = Arc::new(handler);
        Self::new(move |records| {
            let handler = Arc::clone(&handler);
            async move { BatchHandler::handle(&*handler, records).await.map(|()| Vec::new()) }
                .boxed()
        })
    }

    fn new(handler: impl Fn(Vec<ReadRecord>) -> Running + Send + Sync + 'static) -> Self {
        Self { handler: Arc::new(handler), timeout: None }
    }

    /// Calls the handler, and reports its failure. A panic counts as poison, because a retry would
    /// probably panic again.
    pub(crate) async fn call(
        &self,
        reporter: &Reporter,
        records: Vec<ReadRecord>,
    ) -> Result<Vec<Record>, HandlerError> {
        let (partition, offset, started) =
            (records[0].topic_partition(), records[0].offset, Instant::now());
        let describe = || format!("the handler of {partition} at offset {offset}");
        let running =
            supervise(reporter, EventKind::SlowHandler, describe, (self.handler)(records));
        let within = self.timeout.unwrap_or(FOREVER);
        let result = match timeout(within, running).await {
            Ok(Ok(result)) => result,
            Ok(Err(panic)) => Err(HandlerError::poison(format!("the handler {panic}"))),
            Err(_) => Err(HandlerError::transient(format!(
                "the handler timed out after {} ms",
                within.as_millis()
            ))),
        };
        match result.as_ref().map_err(|error| (error.kind(), error)) {
            Ok(_) => {}
            Err((HandlerErrorKind::Unavailable, error)) => {
                reporter.report(EventKind::DependencyUnavailable, error)
            }
            Err((_, error)) => {
                reporter.report_in(
                    &partition,
                    EventKind::HandlerFailed,
                    format_args!("offset {offset}: {error}"),
                );
            }
        }
        // Tokio polls its sockets only after dozens of tasks. If each of them computes for long,
        // heartbeats come too late.
        if started.elapsed() >= TIME_SLICE {
            tokio::task::yield_now().await;
        }
        result
    }
}

/// Calls a handler, and makes its record the cause of the events that it creates.
async fn as_cause<F: Future>(
    record: ReadRecord,
    handle: impl FnOnce(ReadRecord) -> F,
) -> F::Output {
    #[cfg(feature = "events")]
    return crate::events::CAUSE_RECORD.scope(record.clone(), async { handle(record).await }).await;
    #[cfg(not(feature = "events"))]
    handle(record).await
}
