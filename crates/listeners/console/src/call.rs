//! What a handler gets, and what it returns.

use std::sync::Arc;

use axum::response::Response;
use bytes::Bytes;
use serde_json::{Value, json};
use tidelog_listener::{Error, Session};
use tidelog_preview::PreviewCalls;
use tidelog_proto::v1::PreviewChangesRequest;

use crate::Console;
use crate::command::Command;
use crate::notices::Notice;
use crate::params::Params;

/// An authenticated request.
#[derive(Clone)]
pub(crate) struct Call {
    pub(crate) console: Arc<Console>,
    pub(crate) session: Session,
    pub(crate) params: Params,
    /// The body of a request to the API.
    pub(crate) body: Bytes,
}

/// A handler's result.
pub(crate) enum Reply {
    /// A template and its variables.
    Page(&'static str, Value),
    /// A change was made. The browser goes to this URL, which shows the notice.
    Done(String, Notice),
    Json(Value),
    Raw(Response),
}

pub(crate) type Outcome = Result<Reply, Error>;

impl Call {
    /// What a change would put at risk.
    pub(crate) async fn risks(&self, request: PreviewChangesRequest) -> Result<Vec<String>, Error> {
        let risks = self.session.preview_changes(request).await?.risks;
        Ok(risks.into_iter().map(|risk| risk.message).collect())
    }
}

impl Reply {
    pub(crate) fn done(location: String, message: String, command: &Command) -> Outcome {
        Ok(Self::Done(location, Notice { message, command: command.to_string() }))
    }
}

/// The variables of a part of a page. If that part fails, the rest of the page is still shown.
pub(crate) fn section(result: Result<Value, Error>) -> Value {
    result.unwrap_or_else(|error| json!({"error": error.message}))
}

/// The first error among the results of a batch.
pub(crate) fn first_error(errors: impl IntoIterator<Item = Option<Error>>) -> Result<(), Error> {
    errors.into_iter().flatten().next().map_or(Ok(()), Err)
}
