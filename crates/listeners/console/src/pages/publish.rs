//! The form that publishes one message to an exchange.

use tidelog_amqp::text_record;
use tidelog_listener::invalid;
use tidelog_queues::{QualifiedName, QueueAccess};

use super::exchanges::find;
use crate::call::{Call, Outcome, Reply};
use crate::form::{Field, Form};
use crate::notices::Notice;
use crate::pages::queue_names::location;

pub(crate) async fn form(call: &Call) -> Outcome {
    find(call).await?;
    let title = format!("Publish to {}", call.params.text("name"));
    Form::new(title, "Publish", location(call, "/exchange")).ask(vec![
        Field::text("key", "Routing key").optional("empty"),
        Field::new("textarea", "headers", "Headers, one per line").optional("name=value"),
        Field::new("textarea", "body", "Body").optional("empty"),
    ])
}

pub(crate) async fn send(call: &Call) -> Outcome {
    let params = &call.params;
    let name = params.text("name");
    if name.is_empty() {
        return Err(invalid("name an exchange; the default exchange has no page"));
    }
    let headers = params.pairs("headers")?.into_iter();
    let headers = Vec::from_iter(headers.map(|(name, value)| (name.trim(), value.trim())));
    let record = text_record(name, params.text("key"), &headers, params.text("body"))?;
    let exchange = QualifiedName::new(params.text("namespace"), name);
    if !call.session.queues().publish_audited(&exchange, &record).await? {
        return Err(invalid("the message has reached no queue: no active binding matches it"));
    }
    // No `tidelog` command publishes to an exchange.
    let notice = Notice { message: "Published the message.".to_owned(), command: String::new() };
    Ok(Reply::Done(location(call, "/exchange"), notice))
}
