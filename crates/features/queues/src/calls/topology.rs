//! The calls of `TopologyService` for exchanges and bindings.

use prost::Message;
use tidelog_core::auth::Resource;
use tidelog_core::features::Internals;
use tidelog_core::request::{at_most, invalid};
use tidelog_core::{Error, Session};
use tidelog_metadata::Machine;
use tidelog_proto::v1;
use tidelog_types::ErrorCode;

use super::Access;
use super::declare::check_name;
use super::native::{name_of, name_to_proto, page_start};
use crate::calls::maker::Maker;
use crate::{
    Binding, Destination, Exchange, ExchangeKind, HeaderMatch, QualifiedName, QueueAccess, QueueId,
    exchange_resource,
};

/// A page ends with the exchange that reaches this size.
pub(super) const PAGE_BYTES: usize = 1 << 20;

pub(crate) async fn list(
    session: &Session,
    request: v1::ListExchangesRequest,
) -> Result<v1::ListExchangesResponse, Error> {
    session.check_login()?;
    let first = page_start(request.after)?;
    let cluster = session.core.cluster()?;
    cluster.refresh().await?;
    let machine = cluster.machine();
    let visible = machine
        .queues()
        .exchanges_from(first)
        .filter(|(name, _)| session.may_describe(Resource::Topic(&exchange_resource(name))));
    let mut exchanges = Vec::new();
    let mut bytes = 0;
    for (name, exchange) in visible {
        let bindings = exchange
            .bindings
            .iter()
            .filter_map(|binding| visible_binding(session, &machine, name, binding));
        let listed =
            v1::ExchangeDefinition { bindings: bindings.collect(), ..definition(name, exchange) };
        bytes += listed.encoded_len();
        exchanges.push(listed);
        if bytes >= PAGE_BYTES {
            break;
        }
    }
    Ok(v1::ListExchangesResponse { exchanges })
}

pub(crate) async fn create(
    session: &Session,
    request: v1::CreateExchangeRequest,
) -> Result<v1::CreateExchangeResponse, Error> {
    let wanted = request.definition.unwrap_or_default();
    let name = own_name(wanted.exchange.clone())?;
    at_most(wanted.bindings.len(), 0, "bindings")?;
    let unknown = || invalid("the exchange type must be direct, fanout, topic or headers");
    let mut new = Exchange::default();
    new.kind = ExchangeKind::from_name(&wanted.kind).ok_or_else(unknown)?;
    new.durable = wanted.durable;
    new.auto_delete = wanted.auto_delete;
    new.internal = wanted.internal;
    new.alternate.clone_from(&wanted.alternate);
    let maker = Maker::requested(session, request.alternate_user)?;
    if definition(&name, &*session.queues().declare_exchange_as(&name, new, maker).await?) != wanted
    {
        let message = format!("exchange {name} already exists with another type or other settings");
        return Err(Error::new(ErrorCode::DuplicateResource, message));
    }
    Ok(v1::CreateExchangeResponse {})
}

pub(crate) async fn delete(
    session: &Session,
    request: v1::DeleteExchangeRequest,
) -> Result<v1::DeleteExchangeResponse, Error> {
    session.queues().delete_exchange(&own_name(request.exchange)?).await?;
    Ok(v1::DeleteExchangeResponse {})
}

pub(crate) async fn change_binding(
    session: &Session,
    request: v1::ChangeBindingRequest,
) -> Result<v1::ChangeBindingResponse, Error> {
    let source = name_of(request.exchange);
    let given = request.binding.unwrap_or_default();
    let target = source.sibling(&given.destination);
    check_name("exchange", &source)?;
    check_name("destination", &target)?;

    let queues = session.queues();
    let queue = if given.to_exchange {
        QueueId::default()
    } else {
        queues.open(&target, Access::Describe).await?.queue().id
    };
    let binding = binding_of(given, queue);
    if request.remove {
        queues.unbind(&source, binding).await?;
    } else {
        queues.bind_as(&source, binding, Maker::requested(session, request.user)?).await?;
    }
    Ok(v1::ChangeBindingResponse {})
}

/// `queue` is the destination, unless that is an exchange.
pub(super) fn binding_of(given: v1::ExchangeBinding, queue: QueueId) -> Binding {
    let destination = if given.to_exchange {
        Destination::Exchange(given.destination)
    } else {
        Destination::Queue(queue)
    };
    let mut binding = Binding::new(destination, &given.routing_key);
    binding.header_match = if given.match_any { HeaderMatch::Any } else { HeaderMatch::All };
    binding
        .headers
        .extend(given.headers.into_iter().map(|header| (header.name, header.value.map(Vec::from))));
    binding
}

/// Checks the name of an exchange that users may create and delete.
fn own_name(name: Option<v1::QueueName>) -> Result<QualifiedName, Error> {
    let name = name_of(name);
    check_name("exchange", &name)?;
    name.check_namespace().map_err(invalid)?;
    if name.name.starts_with("amq.") {
        return Err(invalid(format!("exchange name {name} has the reserved prefix 'amq.'")));
    }
    Ok(name)
}

fn definition(name: &QualifiedName, exchange: &Exchange) -> v1::ExchangeDefinition {
    v1::ExchangeDefinition {
        exchange: Some(name_to_proto(name)),
        kind: exchange.kind.name().to_owned(),
        durable: exchange.durable,
        auto_delete: exchange.auto_delete,
        internal: exchange.internal,
        alternate: exchange.alternate.clone(),
        bindings: Vec::new(),
    }
}

/// Returns `None` if the caller may not describe the destination.
pub(super) fn visible_binding(
    session: &Session,
    machine: &Machine,
    source: &QualifiedName,
    binding: &Binding,
) -> Option<v1::ExchangeBinding> {
    let (destination, resource) = match &binding.destination {
        Destination::Exchange(name) => (name.clone(), exchange_resource(&source.sibling(name))),
        Destination::Queue(id) => {
            let queue = machine.queues().get(*id)?;
            (queue.name.name.to_string(), machine.topic(queue.topic)?.name.to_string())
        }
    };
    let headers = binding
        .headers
        .clone()
        .into_iter()
        .map(|(name, value)| v1::BindingHeader { name, value: value.map(Into::into) });
    session.may_describe(Resource::Topic(&resource)).then(|| v1::ExchangeBinding {
        destination,
        to_exchange: matches!(binding.destination, Destination::Exchange(_)),
        routing_key: binding.routing_key.clone(),
        headers: headers.collect(),
        match_any: binding.header_match == HeaderMatch::Any,
    })
}
