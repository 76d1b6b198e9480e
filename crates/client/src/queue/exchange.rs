//! Manages the exchanges and bindings through which AMQP clients publish.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use tidelog_proto::v1;
use tidelog_types::CollectTree;

use super::{Calls, RouteUser, topology};
use crate::{Client, Error};

/// A handle on an exchange, from [`Client::exchange`].
#[derive(Clone, Debug)]
pub struct Exchange {
    name: v1::QueueName,
    user: Option<v1::RouteUser>,
    calls: Arc<Calls>,
}

/// How an exchange was declared. It cannot change.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ExchangeSettings {
    /// `direct`, `fanout`, `topic` or `headers`.
    pub kind: String,
    /// Has no effect, but an AMQP client's declaration must repeat it.
    pub durable: bool,
    /// Whether the exchange is deleted when its last binding is removed.
    pub auto_delete: bool,
    /// Whether only other exchanges may route to it.
    pub internal: bool,
    /// The exchange that gets the messages that match no binding.
    pub alternate: Option<String>,
}

/// An exchange with its bindings.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ExchangeDescription {
    /// The name.
    pub name: String,
    /// Empty, or `vhost:NAME`.
    pub namespace: String,
    /// The settings.
    pub settings: ExchangeSettings,
    /// The bindings whose destinations the client may describe, sorted.
    pub bindings: Vec<Binding>,
}

/// A rule that routes matching messages.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct Binding {
    /// Where they go.
    pub destination: Destination,
    /// The routing key or pattern.
    pub routing_key: String,
    /// The headers that a headers exchange compares. `None` matches any value.
    pub headers: BTreeMap<String, Option<Vec<u8>>>,
    /// Whether one matching header is enough.
    pub match_any: bool,
}

/// The destination of a binding, in the namespace of its exchange.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Destination {
    /// A queue.
    Queue(String),
    /// Another exchange.
    Exchange(String),
}

impl ExchangeSettings {
    /// The settings of a durable exchange of this type.
    pub fn new(kind: impl Into<String>) -> Self {
        Self {
            kind: kind.into(),
            durable: true,
            auto_delete: false,
            internal: false,
            alternate: None,
        }
    }
}

impl Binding {
    /// A binding without headers.
    pub fn new(destination: Destination, routing_key: impl Into<String>) -> Self {
        Self {
            destination,
            routing_key: routing_key.into(),
            headers: BTreeMap::new(),
            match_any: false,
        }
    }
}

impl fmt::Display for Binding {
    /// Writes the binding as in `queue "emails", key "order.*"`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.destination {
            Destination::Queue(name) => write!(f, "queue {name:?}")?,
            Destination::Exchange(name) => write!(f, "exchange {name:?}")?,
        }
        write!(f, ", key {:?}", self.routing_key)?;
        for (name, value) in &self.headers {
            write!(f, ", header {name:?}")?;
            if let Some(value) = value {
                write!(f, "={:?}", String::from_utf8_lossy(value))?;
            }
        }
        f.write_str(if self.match_any { ", match any" } else { "" })
    }
}

impl Client {
    /// Returns a handle on an exchange, which need not exist.
    pub fn exchange(&self, name: impl Into<String>) -> Exchange {
        Exchange {
            name: v1::QueueName { name: name.into(), namespace: String::new() },
            user: None,
            calls: Arc::new(Calls::new(Arc::clone(self.cluster()))),
        }
    }

    /// Lists the exchanges that the client may describe. A built-in one is listed only while it has bindings.
    ///
    /// # Errors
    /// If no broker responds in time.
    pub async fn list_exchanges(&self) -> Result<Vec<ExchangeDescription>, Error> {
        let calls = Calls::new(Arc::clone(self.cluster()));
        let mut exchanges = Vec::new();
        let mut after = None;
        loop {
            let page = topology!(calls, list_exchanges, v1::ListExchangesRequest { after })
                .await?
                .exchanges;
            let Some(last) = page.last() else { return Ok(exchanges) };
            after = last.exchange.clone();
            exchanges.extend(page.into_iter().map(description));
        }
    }
}

impl Exchange {
    /// Selects the exchange of this name in `vhost:NAME`, an AMQP virtual host other than `/`.
    #[must_use]
    pub fn in_namespace(mut self, namespace: impl Into<String>) -> Self {
        self.name.namespace = namespace.into();
        self
    }

    /// Names the user of the new routes that this handle makes, in place of the caller.
    #[must_use]
    pub fn on_behalf_of(mut self, user: Option<RouteUser>) -> Self {
        self.user = user.map(RouteUser::into_wire);
        self
    }

    /// Creates the exchange. Succeeds if the same exchange exists.
    ///
    /// # Errors
    /// If it exists with other settings, or its name or type is invalid.
    pub async fn create(&self, settings: ExchangeSettings) -> Result<(), Error> {
        let ExchangeSettings { kind, durable, auto_delete, internal, alternate } = settings;
        let definition = Some(v1::ExchangeDefinition {
            exchange: Some(self.name.clone()),
            kind,
            durable,
            auto_delete,
            internal,
            alternate,
            bindings: Vec::new(),
        });
        topology!(
            self.calls,
            create_exchange,
            v1::CreateExchangeRequest { definition, alternate_user: self.user.clone() }
        )
        .await
        .map(drop)
    }

    /// Deletes the exchange if it exists, with the bindings from and to it.
    ///
    /// # Errors
    /// If it is built in.
    pub async fn delete(&self) -> Result<(), Error> {
        let request = v1::DeleteExchangeRequest { exchange: Some(self.name.clone()) };
        topology!(self.calls, delete_exchange, request).await.map(drop)
    }

    /// Adds a binding, unless it exists.
    ///
    /// # Errors
    /// If the exchange or the destination does not exist.
    pub async fn bind(&self, binding: Binding) -> Result<(), Error> {
        self.change(binding, false).await
    }

    /// Removes a binding, if it exists.
    ///
    /// # Errors
    /// If its queue does not exist.
    pub async fn unbind(&self, binding: Binding) -> Result<(), Error> {
        self.change(binding, true).await
    }

    async fn change(&self, binding: Binding, remove: bool) -> Result<(), Error> {
        let Binding { destination, routing_key, headers, match_any } = binding;
        let to_exchange = matches!(destination, Destination::Exchange(_));
        let (Destination::Queue(destination) | Destination::Exchange(destination)) = destination;
        let headers = headers
            .into_iter()
            .map(|(name, value)| v1::BindingHeader { name, value: value.map(Into::into) })
            .collect();
        let binding =
            Some(v1::ExchangeBinding { destination, to_exchange, routing_key, headers, match_any });
        let request = v1::ChangeBindingRequest {
            exchange: Some(self.name.clone()),
            binding,
            remove,
            user: self.user.clone(),
        };
        topology!(self.calls, change_binding, request).await.map(drop)
    }
}

fn description(wire: v1::ExchangeDefinition) -> ExchangeDescription {
    let v1::ExchangeDefinition {
        exchange,
        kind,
        durable,
        auto_delete,
        internal,
        alternate,
        bindings,
    } = wire;
    let v1::QueueName { name, namespace } = exchange.unwrap_or_default();
    let mut bindings = Vec::from_iter(bindings.into_iter().map(binding));
    bindings.sort();
    ExchangeDescription {
        name,
        namespace,
        settings: ExchangeSettings { kind, durable, auto_delete, internal, alternate },
        bindings,
    }
}

pub(super) fn binding(wire: v1::ExchangeBinding) -> Binding {
    let destination = if wire.to_exchange { Destination::Exchange } else { Destination::Queue };
    Binding {
        destination: destination(wire.destination),
        routing_key: wire.routing_key,
        headers: wire
            .headers
            .into_iter()
            .map(|header| (header.name, header.value.map(Vec::from)))
            .collect_tree(),
        match_any: wire.match_any,
    }
}
