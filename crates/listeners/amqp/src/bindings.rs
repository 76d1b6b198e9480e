//! Interprets the arguments of bindings.
//!
//! A headers exchange matches them against a message's headers. To any other exchange they mean
//! nothing, but as in RabbitMQ they tell two bindings with the same key apart.

use tidelog_amqp_wire::{Table, Value};
use tidelog_queues::{Binding, Destination, ExchangeKind, QualifiedName, Queues};
use tidelog_types::CollectTree;

use crate::arguments;
use crate::fault::Fault;

/// A binding as a client describes it.
pub(crate) struct Described<'a> {
    pub(crate) source: QualifiedName,
    pub(crate) destination: Destination,
    pub(crate) routing_key: &'a str,
    pub(crate) arguments: &'a Table,
}

impl Described<'_> {
    pub(crate) async fn bind(self, queues: &Queues) -> Result<(), Fault> {
        let binding = self.resolve(queues).await?;
        Ok(queues.bind(&self.source, binding).await?)
    }

    pub(crate) async fn unbind(self, queues: &Queues) -> Result<(), Fault> {
        let mut binding = self.resolve(queues).await?;
        // Older brokers have stored bindings without their `x-` arguments.
        if let Ok(older) = self.as_header_match()
            && older != binding
            && let Some(exchange) = queues.exchange(&self.source).await?
            && !exchange.bindings.contains(&binding)
        {
            binding = older;
        }
        Ok(queues.unbind(&self.source, binding).await?)
    }

    async fn resolve(&self, queues: &Queues) -> Result<Binding, Fault> {
        let matched = self.as_header_match();
        let is_extension = |name: &str| name.starts_with("x-") && name != "x-match";
        if matched.is_ok() && !self.arguments.iter().any(|(name, _)| is_extension(name)) {
            return matched;
        }
        match queues.exchange(&self.source).await? {
            Some(exchange) if exchange.kind == ExchangeKind::Headers => matched,
            _ => Ok(self.as_opaque()),
        }
    }

    fn as_header_match(&self) -> Result<Binding, Fault> {
        arguments::binding(self.destination.clone(), self.routing_key, self.arguments)
    }

    fn as_opaque(&self) -> Binding {
        let mut binding = Binding::new(self.destination.clone(), self.routing_key);
        let bytes = |value: &Value| value.to_plain().unwrap_or_else(|| value.encode()).to_vec();
        let arguments = self.arguments.iter();
        binding.headers =
            arguments.map(|(name, value)| (name.into(), Some(bytes(value)))).collect_tree();
        binding
    }
}
