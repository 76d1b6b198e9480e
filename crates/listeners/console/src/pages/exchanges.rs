//! Exchanges and their bindings.

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use prost::Message;
use serde_json::{Value, json};
use tidelog_listener::{Error, Session, invalid};
use tidelog_proto::v1::{self, ExchangeBinding, ExchangeDefinition};
use tidelog_queues::{ExchangeKind, QualifiedName, QueueAccess, QueueCalls};
use tidelog_types::ErrorCode;

use crate::call::{Call, Outcome, Reply};
use crate::command::Command;
use crate::form::{Field, Form};
use crate::format;
use crate::pages::queue_names::{command, location, named};

pub(crate) async fn list(call: &Call) -> Outcome {
    let (rows, pager) =
        call.params.list(all(&call.session).await?.iter().map(exchange_row).collect(), "name")?;
    Ok(Reply::Page("exchanges.html", json!({"rows": rows, "pager": pager})))
}

pub(crate) async fn show(call: &Call) -> Outcome {
    let exchange = find(call).await?;
    let (rows, pager) =
        call.params.list(exchange.bindings.iter().map(binding_row).collect(), "destination")?;
    let query = call.params.query(&["name", "namespace"]);
    Ok(Reply::Page(
        "exchange.html",
        json!({"exchange": exchange_row(&exchange), "rows": rows, "pager": pager, "query": query}),
    ))
}

pub(crate) async fn create_form(_: &Call) -> Outcome {
    Form::new("Create exchange", "Create", "/exchanges").ask(vec![
        Field::text("name", "Name"),
        Field::select("type", "Type", &ExchangeKind::ALL.map(ExchangeKind::name)),
        Field::text("namespace", "Namespace, as vhost:NAME").optional("the virtual host /"),
        Field::text("alternate", "Alternate exchange").optional("none"),
        Field::new("checkbox", "transient", "Clients declare it with durable=false"),
    ])
}

pub(crate) async fn create(call: &Call) -> Outcome {
    let params = &call.params;
    let definition = ExchangeDefinition {
        exchange: Some(named(call)),
        kind: params.text("type").to_owned(),
        durable: !params.is_set("transient"),
        alternate: params.is_set("alternate").then(|| params.text("alternate").to_owned()),
        ..Default::default()
    };
    let command = command(call, "exchange create")
        .option("type", &definition.kind)
        .option("alternate", definition.alternate())
        .flag_if("transient", !definition.durable);
    call.session
        .create_exchange(v1::CreateExchangeRequest {
            definition: Some(definition),
            alternate_user: None,
        })
        .await?;
    Reply::done(
        location(call, "/exchange"),
        format!("Created exchange {}.", named(call).name),
        &command,
    )
}

pub(crate) async fn delete_preview(call: &Call) -> Outcome {
    let bindings = format::counted(find(call).await?.bindings.len(), "binding");
    let text = format!(
        "This deletes the exchange with {bindings}, and the bindings to it. \
                Its publishers get an error."
    );
    Form::new(
        format!("Delete {}?", named(call).name),
        "Delete exchange",
        location(call, "/exchange"),
    )
    .warning(text)
    .confirm(&command(call, "exchange delete"))
}

pub(crate) async fn delete(call: &Call) -> Outcome {
    call.session.delete_exchange(v1::DeleteExchangeRequest { exchange: Some(named(call)) }).await?;
    Reply::done(
        "/exchanges".to_owned(),
        format!("Deleted exchange {}.", named(call).name),
        &command(call, "exchange delete"),
    )
}

pub(crate) async fn bind_form(call: &Call) -> Outcome {
    let mut fields = vec![
        Field::select("kind", "Route to", &["queue", "exchange"]),
        Field::text("destination", "Destination"),
        Field::text("key", "Routing key").optional("empty"),
    ];
    if find(call).await?.kind == "headers" {
        fields.push(
            Field::new("textarea", "headers", "Headers, one per line").optional("name=value"),
        );
        fields.push(Field::new("checkbox", "match_any", "One matching header is enough"));
    }
    Form::new(
        format!("Add a binding to {}", named(call).name),
        "Add binding",
        location(call, "/exchange"),
    )
    .ask(fields)
}

pub(crate) async fn bind(call: &Call) -> Outcome {
    let params = &call.params;
    let header = |(name, value): (&str, &str)| v1::BindingHeader {
        name: name.to_owned(),
        value: Some(value.to_owned().into()),
    };
    let binding = ExchangeBinding {
        destination: params.text("destination").to_owned(),
        to_exchange: params.text("kind") == "exchange",
        routing_key: params.text("key").to_owned(),
        headers: params.pairs("headers")?.into_iter().map(header).collect(),
        match_any: params.is_set("match_any"),
    };
    let command = binding_command(call, "exchange bind", &binding);
    call.session
        .change_binding(v1::ChangeBindingRequest {
            exchange: Some(named(call)),
            binding: Some(binding),
            remove: false,
            user: None,
        })
        .await?;
    Reply::done(location(call, "/exchange"), "Added the binding.".to_owned(), &command)
}

pub(crate) async fn unbind_preview(call: &Call) -> Outcome {
    let binding = linked_binding(call)?;
    Form::new("Remove the binding?", "Remove binding", location(call, "/exchange"))
        .warning(format!("{} no longer gets the messages that match it.", binding.destination))
        .confirm(&binding_command(call, "exchange unbind", &binding))
}

pub(crate) async fn unbind(call: &Call) -> Outcome {
    let binding = linked_binding(call)?;
    let command = binding_command(call, "exchange unbind", &binding);
    call.session
        .change_binding(v1::ChangeBindingRequest {
            exchange: Some(named(call)),
            binding: Some(binding),
            remove: true,
            user: None,
        })
        .await?;
    // An auto-delete exchange ends with its last binding.
    let next = find(call).await.map_or("/exchanges".to_owned(), |_| location(call, "/exchange"));
    Reply::done(next, "Removed the binding.".to_owned(), &command)
}

/// The bindings that route to `queue`, in the exchanges that the user may see.
pub(super) async fn bindings_to(
    session: &Session,
    queue: &v1::QueueName,
) -> Result<Vec<Value>, Error> {
    let mut rows = Vec::new();
    for ExchangeDefinition { exchange, kind, bindings, .. } in all(session).await? {
        let Some(exchange) = exchange.filter(|name| name.namespace == queue.namespace) else {
            continue;
        };
        let reaches_queue =
            |binding: &&ExchangeBinding| !binding.to_exchange && binding.destination == queue.name;
        for binding in bindings.iter().filter(reaches_queue) {
            let mut row = binding_row(binding);
            (row["exchange"], row["type"]) = (json!(exchange.name), json!(kind));
            rows.push(row);
        }
    }
    Ok(rows)
}

async fn all(session: &Session) -> Result<Vec<ExchangeDefinition>, Error> {
    let mut exchanges = Vec::<ExchangeDefinition>::new();
    loop {
        let after = exchanges.last().and_then(|last| last.exchange.clone());
        match session.list_exchanges(v1::ListExchangesRequest { after }).await?.exchanges {
            page if page.is_empty() => return Ok(exchanges),
            page => exchanges.extend(page),
        }
    }
}

pub(super) async fn find(call: &Call) -> Result<ExchangeDefinition, Error> {
    let name = QualifiedName::new(call.params.text("namespace"), call.params.text("name"));
    let missing =
        || Error::new(ErrorCode::ResourceNotFound, format!("exchange {name} does not exist"));
    let kind =
        call.session.queues().exchange(&name).await?.ok_or_else(missing)?.kind.name().to_owned();
    let exchange = Some(named(call));
    let listed = all(&call.session).await?.into_iter().find(|listed| listed.exchange == exchange);
    // A built-in exchange is listed only while it has bindings.
    Ok(listed.unwrap_or(ExchangeDefinition { exchange, kind, durable: true, ..Default::default() }))
}

fn exchange_row(exchange: &ExchangeDefinition) -> Value {
    let v1::QueueName { name, namespace } = exchange.exchange.clone().unwrap_or_default();
    let flags = [
        ("durable", exchange.durable),
        ("auto-delete", exchange.auto_delete),
        ("internal", exchange.internal),
    ];
    let flags =
        Vec::from_iter(flags.into_iter().filter_map(|(flag, is_set)| is_set.then_some(flag)));
    json!({
        "name": name, "namespace": namespace, "type": exchange.kind, "flags": flags,
        "alternate": exchange.alternate, "bindings": exchange.bindings.len(),
    })
}

fn binding_row(binding: &ExchangeBinding) -> Value {
    json!({
        "destination": binding.destination, "key": binding.routing_key,
        "kind": if binding.to_exchange { "exchange" } else { "queue" },
        "headers": Vec::from_iter(headers(binding)), "match_any": binding.match_any,
        "link": BASE64_URL_SAFE_NO_PAD.encode(binding.encode_to_vec()),
    })
}

/// A link holds the whole binding, because its headers can be any bytes.
fn linked_binding(call: &Call) -> Result<ExchangeBinding, Error> {
    const LINK_BYTES_MAX: usize = 32 << 10;
    let link = Some(call.params.text("binding")).filter(|link| link.len() <= LINK_BYTES_MAX);
    link.and_then(|link| ExchangeBinding::decode(&*BASE64_URL_SAFE_NO_PAD.decode(link).ok()?).ok())
        .ok_or_else(|| invalid("the link to the binding is malformed"))
}

fn headers(binding: &ExchangeBinding) -> impl Iterator<Item = String> {
    binding.headers.iter().map(|v1::BindingHeader { name, value }| match value {
        Some(value) => format!("{name}={}", String::from_utf8_lossy(value)),
        None => name.clone(),
    })
}

fn binding_command(call: &Call, words: &str, binding: &ExchangeBinding) -> Command {
    let command = command(call, words)
        .option(if binding.to_exchange { "to-exchange" } else { "queue" }, &binding.destination)
        .option("key", &binding.routing_key);
    headers(binding)
        .fold(command, |command, header| command.option("header", &header))
        .flag_if("match-any", binding.match_any)
}
