//! Manages exchanges and bindings, and publishes through them.
//!
//! As in RabbitMQ, publishing needs Write on the exchange alone. A binding needs Read on its source
//! and Write on its destination. A publisher who is denied Write on a queue's topic never reaches it.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use tidelog_core::Error;
use tidelog_core::auth::{Operation, Resource};
use tidelog_core::config::AuthorizationMode;
use tidelog_core::features::Internals;
use tidelog_core::security::audit::changes::Change;
use tidelog_metadata::{QueueChange, RouteRef};
use tidelog_proto::v1::Record;
use tidelog_types::ErrorCode;

use super::declare::check_name;
use super::{Access, QueueHandle, Queues, Response};
use crate::calls::maker::Maker;
use crate::rights::{Ends, Rights};
use crate::{Binding, Destination, Exchange, QualifiedName, QueueRuntime, exchange_resource};

impl Queues {
    /// Looks up an exchange. Refreshes the metadata before it reports that there is none.
    #[inline(never)]
    pub fn exchange<'a>(&'a self, name: &'a QualifiedName) -> Response<'a, Option<Arc<Exchange>>> {
        Box::pin(async move {
            self.authorize_exchange(Operation::Describe, name)?;
            self.find_exchange(name).await
        })
    }

    /// Returns the exchange with this name, and creates it if there is none.
    #[inline(never)]
    pub fn declare_exchange<'a>(
        &'a self,
        name: &'a QualifiedName,
        new: Exchange,
    ) -> Response<'a, Arc<Exchange>> {
        self.declare_exchange_as(name, new, Maker::Caller)
    }

    pub(super) fn declare_exchange_as<'a>(
        &'a self,
        name: &'a QualifiedName,
        mut new: Exchange,
        maker: Maker,
    ) -> Response<'a, Arc<Exchange>> {
        Box::pin(async move {
            check_name("exchange", name)?;
            if let Some(existing) = self.session.core.cluster()?.machine().queues().exchange(name) {
                return self.authorize_exchange(Operation::Describe, name).map(|()| existing);
            }
            self.authorize_exchange(Operation::Create, name)?;
            if let Some(alternate) = &new.alternate {
                self.authorize_route(&Ends::between_exchanges(name, alternate))?;
            }
            new.alternate_user = self.route_user(&maker).filter(|_| new.alternate.is_some());
            let audit = Change::new("CreateExchange", "Exchange", name, format!("{:?}", new.kind));
            self.change(QueueChange::CreateExchange(name.clone(), new), audit).await?;
            self.find_exchange(name).await?.ok_or_else(|| no_exchange(name))
        })
    }

    /// Deletes an exchange, if it exists.
    #[inline(never)]
    pub fn delete_exchange<'a>(&'a self, name: &'a QualifiedName) -> Response<'a, ()> {
        Box::pin(async move {
            self.authorize_exchange(Operation::Delete, name)?;
            let audit = Change::new("DeleteExchange", "Exchange", name, "");
            self.change(QueueChange::DeleteExchange(name.clone()), audit).await
        })
    }

    /// Adds a binding to the exchange `source`, unless it has it. The caller also takes over an existing
    /// binding that is suspended or has no user, as if it had removed that one first.
    #[inline(never)]
    pub fn bind<'a>(&'a self, source: &'a QualifiedName, binding: Binding) -> Response<'a, ()> {
        self.bind_as(source, binding, Maker::Caller)
    }

    pub(super) fn bind_as<'a>(
        &'a self,
        source: &'a QualifiedName,
        binding: Binding,
        maker: Maker,
    ) -> Response<'a, ()> {
        Box::pin(async move {
            let audit = self.check_binding("Bind", source, &binding)?;
            let exchange = self.find_exchange(source).await?.ok_or_else(|| no_exchange(source))?;
            let user = self.route_user(&maker);
            if exchange.bindings.contains(&binding) {
                let route = RouteRef::Binding(source, &exchange, &binding);
                let machine = self.session.core.cluster()?.machine();
                let problem = Rights::enforced(&self.session.core)?
                    .and_then(|rights| rights.problem(&machine, route));
                let is_vacant = route.user().is_none() || problem.is_some();
                if !is_vacant || user.is_none() || !matches!(maker, Maker::Caller) {
                    return Ok(());
                }
            }
            let change = match user {
                Some(user) => QueueChange::BindAs(source.clone(), binding, user),
                None => QueueChange::Bind(source.clone(), binding),
            };
            self.change(change, audit).await
        })
    }

    /// Removes a binding from the exchange `source`, if it has it.
    #[inline(never)]
    pub fn unbind<'a>(&'a self, source: &'a QualifiedName, binding: Binding) -> Response<'a, ()> {
        Box::pin(async move {
            let audit = self.check_binding("Unbind", source, &binding)?;
            // A removal has no limits, so only an existing binding may reach the metadata log.
            self.refresh().await?;
            if self
                .find_exchange(source)
                .await?
                .is_none_or(|exchange| !exchange.bindings.contains(&binding))
            {
                return Ok(());
            }
            self.change(QueueChange::Unbind(source.clone(), binding), audit).await
        })
    }

    /// Queues a copy of `record` for each queue that `exchange` routes it to, as
    /// [`Queues::routes`] and [`Routes::send`](super::Routes::send) do.
    #[inline(never)]
    pub fn publish<'a>(
        &'a self,
        exchange: &'a QualifiedName,
        record: &'a Record,
    ) -> Response<'a, Option<BoxFuture<'static, Result<(), Error>>>> {
        Box::pin(async move { self.routes(exchange, record, &[]).await?.send(record).await })
    }

    /// Publishes for an operator: with the latest bindings, and with an audit event. Returns whether the
    /// record has reached a queue.
    #[inline(never)]
    pub fn publish_audited<'a>(
        &'a self,
        exchange: &'a QualifiedName,
        record: &'a Record,
    ) -> Response<'a, bool> {
        let publish = async move {
            self.authorize_exchange(Operation::Write, exchange)?;
            self.refresh().await?;
            let Some(sent) = self.publish(exchange, record).await? else {
                self.count_unroutable();
                return Ok(false);
            };
            sent.await.map(|()| true)
        };
        Box::pin(self.session.audited([Change::new("Publish", "Exchange", exchange, "")], publish))
    }

    /// Checks what can be checked of a [`Queues::publish`] before its record has arrived.
    ///
    /// # Errors
    /// If the caller may not write to the exchange, or to the queue that the default exchange routes to.
    pub fn authorize_publish(&self, exchange: &QualifiedName, key: &str) -> Result<(), Error> {
        match &*exchange.name {
            _ if self.session.core.authorization() != AuthorizationMode::Enforce => Ok(()),
            "" => self.find(&exchange.sibling(key), Access::Send).map(drop),
            _ => self.authorize_exchange(Operation::Write, exchange),
        }
    }

    /// Counts a message that [`Queues::publish`] has routed to no queue.
    pub fn count_unroutable(&self) {
        self.session.core.runtime::<QueueRuntime>().unroutable.add(1);
    }

    /// Waits until this broker knows all queues and bindings that exist now.
    #[inline(never)]
    pub fn refresh(&self) -> Response<'_, ()> {
        Box::pin(async move { self.session.core.cluster()?.refresh().await })
    }

    pub(super) async fn find_exchange(
        &self,
        name: &QualifiedName,
    ) -> Result<Option<Arc<Exchange>>, Error> {
        let cluster = self.session.core.cluster()?;
        if let Some(found) = cluster.machine().queues().exchange(name) {
            return Ok(Some(found));
        }
        cluster.refresh().await?;
        Ok(cluster.machine().queues().exchange(name))
    }

    fn check_binding(
        &self,
        action: &'static str,
        source: &QualifiedName,
        binding: &Binding,
    ) -> Result<Change, Error> {
        self.authorize_exchange(Operation::Read, source)?;
        let destination = match &binding.destination {
            Destination::Exchange(name) => {
                self.authorize_exchange(Operation::Write, &source.sibling(name))?;
                source.sibling(name)
            }
            Destination::Queue(id) => {
                let queue = self.session.core.cluster()?.machine().queues().get(*id).cloned();
                let queue = queue.ok_or_else(|| {
                    Error::new(ErrorCode::ResourceNotFound, "the queue was deleted")
                })?;
                QueueHandle::new(self, &queue)?.authorize(Access::Send)?;
                queue.name.clone()
            }
        };
        Ok(Change::new(
            action,
            "Exchange",
            source,
            format!("to={destination} key={:?}", format!("{:.255}", binding.routing_key)),
        ))
    }

    pub(super) fn authorize_exchange(
        &self,
        operation: Operation,
        name: &QualifiedName,
    ) -> Result<(), Error> {
        self.session.authorize(operation, Resource::Topic(&exchange_resource(name)))
    }
}

pub(super) fn no_exchange(name: &QualifiedName) -> Error {
    Error::new(ErrorCode::ResourceNotFound, format!("exchange {name} does not exist"))
}
