//! The names of queues and exchanges in links and commands.

use tidelog_proto::v1::QueueName;

use crate::call::Call;
use crate::command::Command;

/// The URL of a page about the queue or exchange that the request names.
pub(super) fn location(call: &Call, path: &str) -> String {
    format!("{path}?{}", call.params.query(&["name", "namespace"]))
}

/// A command for the queue or exchange that the request names.
pub(super) fn command(call: &Call, words: &str) -> Command {
    Command::new(words, call.params.text("name")).option("namespace", call.params.text("namespace"))
}

pub(super) fn named(call: &Call) -> QueueName {
    QueueName {
        name: call.params.text("name").to_owned(),
        namespace: call.params.text("namespace").to_owned(),
    }
}
