//! Declares, binds and deletes queues and exchanges.

use tidelog_amqp_wire::{Method, ReplyCode, Table};
use tidelog_queues::{Access, Destination, Exchange, NewQueue, QualifiedName, QueueHandle};

use super::{Channel, Context, REPLY_TO};
use crate::arguments::{self, Flags};
use crate::bindings::Described;
use crate::fault::Fault;

/// How often a declaration starts again because its queue was deleted meanwhile.
const DECLARE_ATTEMPTS: u32 = 5;

impl Channel {
    pub(super) async fn change_topology(
        &mut self,
        cx: &mut Context,
        method: Method,
    ) -> Result<Option<Method>, Fault> {
        let (no_wait, response) = match method {
            Method::QueueDeclare {
                queue,
                passive,
                durable,
                exclusive,
                auto_delete,
                no_wait,
                arguments,
                ..
            } => {
                let flags = (!passive).then_some(Flags { durable, exclusive, auto_delete });
                (no_wait, self.declare_queue(cx, queue, flags, &arguments).await?)
            }
            Method::QueueBind { queue, exchange, routing_key, no_wait, arguments, .. } => {
                let key = if queue.is_empty() && routing_key.is_empty() {
                    self.last_declared.clone()
                } else {
                    routing_key
                };
                let queue = self.open(cx, &queue, Access::Describe).await?;
                let destination = Destination::Queue(queue.queue().id);
                let source = bindable(cx, &exchange)?;
                let binding =
                    Described { source, destination, routing_key: &key, arguments: &arguments };
                binding.bind(&cx.queues).await?;
                (no_wait, Method::QueueBindOk {})
            }
            Method::QueueUnbind { queue, exchange, routing_key, arguments, .. } => {
                let source = bindable(cx, &exchange)?;
                if let Some(queue) = if_found(self.open(cx, &queue, Access::Describe).await)? {
                    let destination = Destination::Queue(queue.queue().id);
                    let (routing_key, arguments) = (&*routing_key, &arguments);
                    let binding = Described { source, destination, routing_key, arguments };
                    binding.unbind(&cx.queues).await?;
                }
                (false, Method::QueueUnbindOk {})
            }
            Method::QueuePurge { queue, no_wait, .. } => {
                let queue = self.open(cx, &queue, Access::Work).await?;
                self.catch_up(cx).await;
                (no_wait, Method::QueuePurgeOk { messages: saturate(queue.purge().await?) })
            }
            Method::QueueDelete { queue, if_unused, if_empty, no_wait, .. } => (
                no_wait,
                Method::QueueDeleteOk {
                    messages: self.delete_queue(cx, &queue, if_unused, if_empty).await?,
                },
            ),
            Method::ExchangeDeclare { exchange, passive: true, no_wait, .. } => {
                let name = bindable(cx, &exchange)?;
                let missing =
                    || Fault::new(ReplyCode::NotFound, format!("exchange {name} does not exist"));
                cx.queues.exchange(&name).await?.ok_or_else(missing)?;
                (no_wait, Method::ExchangeDeclareOk {})
            }
            Method::ExchangeDeclare {
                exchange,
                kind,
                durable,
                auto_delete,
                internal,
                no_wait,
                arguments,
                ..
            } => {
                let mut new = arguments::exchange(&kind, &arguments)?;
                (new.durable, new.auto_delete, new.internal) = (durable, auto_delete, internal);
                declare_exchange(cx, &exchange, new).await?;
                (no_wait, Method::ExchangeDeclareOk {})
            }
            Method::ExchangeDelete { exchange, if_unused, no_wait, .. } => {
                let name = bindable(cx, &exchange)?;
                refuse_reserved("exchange", &name)?;
                if if_unused
                    && cx.queues.exchange(&name).await?.is_some_and(|it| !it.bindings.is_empty())
                {
                    return Err(Fault::precondition(format!("exchange {name} is in use")));
                }
                cx.queues.delete_exchange(&name).await?;
                (no_wait, Method::ExchangeDeleteOk {})
            }
            Method::ExchangeBind {
                destination, source, routing_key, no_wait, arguments, ..
            } => {
                let binding = exchange_binding(cx, &source, destination, &routing_key, &arguments)?;
                binding.bind(&cx.queues).await?;
                (no_wait, Method::ExchangeBindOk {})
            }
            Method::ExchangeUnbind {
                destination, source, routing_key, no_wait, arguments, ..
            } => {
                let binding = exchange_binding(cx, &source, destination, &routing_key, &arguments)?;
                binding.unbind(&cx.queues).await?;
                (no_wait, Method::ExchangeUnbindOk {})
            }
            other => {
                return Err(Fault::new(
                    ReplyCode::CommandInvalid,
                    format!("a client cannot send {} here", other.name()),
                ));
            }
        };
        Ok((!no_wait).then_some(response))
    }

    /// Without `flags`, the declaration is passive.
    async fn declare_queue(
        &mut self,
        cx: &mut Context,
        name: String,
        flags: Option<Flags>,
        arguments: &Table,
    ) -> Result<Method, Fault> {
        // Clients declare the pseudo-queue to find out whether the server has it.
        if name == REPLY_TO {
            return Ok(Method::QueueDeclareOk { queue: name, messages: 0, consumers: 1 });
        }
        // A server declares a request's reply name to find out whether the client still waits.
        if name.strip_prefix(REPLY_TO).is_some_and(|suffix| suffix.starts_with('.')) {
            return match self.open(cx, &name, Access::Describe).await {
                Err(fault) if fault.code != ReplyCode::ResourceLocked => Err(fault),
                _ => Ok(Method::QueueDeclareOk { queue: name, messages: 0, consumers: 1 }),
            };
        }
        let mut attempts_left = if flags.is_some() { DECLARE_ATTEMPTS } else { 1 };
        loop {
            attempts_left -= 1;
            match self.declare_once(cx, &name, flags, arguments).await {
                // The queue was being deleted, for example because its last consumer had just left.
                Err(fault) if fault.code == ReplyCode::NotFound && attempts_left > 0 => {
                    cx.queues.refresh().await?;
                }
                declared => return declared,
            }
        }
    }

    async fn declare_once(
        &mut self,
        cx: &mut Context,
        name: &str,
        flags: Option<Flags>,
        arguments: &Table,
    ) -> Result<Method, Fault> {
        let queue = match flags {
            Some(flags) => create_queue(cx, name, flags, arguments).await?,
            None => self.open(cx, name, Access::Describe).await?,
        };
        self.last_declared = queue.queue().name.name.to_string();
        self.catch_up(cx).await;
        let (messages, consumers) = counts(&queue).await?;
        Ok(Method::QueueDeclareOk { queue: self.last_declared.clone(), messages, consumers })
    }

    /// Returns the number of messages that the queue had. As in RabbitMQ, it need not exist.
    async fn delete_queue(
        &mut self,
        cx: &mut Context,
        name: &str,
        if_unused: bool,
        if_empty: bool,
    ) -> Result<u32, Fault> {
        let Some(queue) = if_found(self.open(cx, name, Access::Describe).await)? else {
            return Ok(0);
        };
        self.catch_up(cx).await;
        let Some((messages, consumers)) = if_found(counts(&queue).await)? else { return Ok(0) };
        if if_unused && consumers > 0 {
            return Err(Fault::precondition(format!("queue {} is in use", queue.queue().name)));
        } else if if_empty && messages > 0 {
            return Err(Fault::precondition(format!("queue {} is not empty", queue.queue().name)));
        }
        queue.delete().await?;
        Ok(messages)
    }
}

/// The number of ready messages and of consumers.
pub(super) async fn counts(queue: &QueueHandle) -> Result<(u32, u32), Fault> {
    let partitions = queue.progress(true).await?;
    Ok((saturate(partitions.iter().map(|it| it.ready).sum()), partitions[0].consumers))
}

async fn create_queue(
    cx: &mut Context,
    name: &str,
    flags: Flags,
    arguments: &Table,
) -> Result<QueueHandle, Fault> {
    let generated = name.is_empty().then(|| format!("amq.gen-{}", cx.queues.random_id()));
    let mut new = NewQueue::new(
        cx.name(generated.as_deref().unwrap_or(name)),
        arguments::queue_settings(flags, arguments)?,
    );
    new.is_exclusive = flags.exclusive;
    if generated.is_none() && name.starts_with("amq.") {
        // A client may declare a server-named queue again, but not make up such a name.
        if if_found(cx.queues.open(&new.name, Access::Describe).await.map_err(Fault::from))?
            .is_none()
        {
            refuse_reserved("queue", &new.name)?;
        }
    }
    let queue = cx.queues.declare(&new).await?;
    arguments::check_equivalent(queue.queue(), flags, &new.settings)?;
    Ok(queue)
}

async fn declare_exchange(cx: &mut Context, name: &str, new: Exchange) -> Result<(), Fault> {
    let name = bindable(cx, name)?;
    if name.name.starts_with("amq.") && cx.queues.exchange(&name).await?.is_none() {
        refuse_reserved("exchange", &name)?;
    }
    let existing = cx.queues.declare_exchange(&name, new.clone()).await?;
    let differences = [
        ("type", existing.kind != new.kind),
        ("durable", existing.durable != new.durable),
        ("auto_delete", existing.auto_delete != new.auto_delete),
        ("internal", existing.internal != new.internal),
        ("alternate-exchange", existing.alternate != new.alternate),
    ];
    match differences.into_iter().find(|(_, differs)| *differs) {
        Some((what, _)) => {
            Err(Fault::precondition(format!("inequivalent arg '{what}' for exchange {name}")))
        }
        None => Ok(()),
    }
}

/// The name of an exchange other than the default one.
fn bindable(cx: &Context, exchange: &str) -> Result<QualifiedName, Fault> {
    if exchange.is_empty() {
        return Err(Fault::new(
            ReplyCode::AccessRefused,
            "operation not permitted on the default exchange",
        ));
    }
    Ok(cx.name(exchange))
}

fn refuse_reserved(kind: &str, name: &QualifiedName) -> Result<(), Fault> {
    if name.name.starts_with("amq.") {
        return Err(Fault::new(
            ReplyCode::AccessRefused,
            format!("{kind} name {name} has the reserved prefix 'amq.'"),
        ));
    }
    Ok(())
}

fn if_found<T>(result: Result<T, Fault>) -> Result<Option<T>, Fault> {
    match result {
        Err(fault) if fault.code == ReplyCode::NotFound => Ok(None),
        other => other.map(Some),
    }
}

fn saturate(count: u64) -> u32 {
    count.try_into().unwrap_or(u32::MAX)
}

/// An exchange-to-exchange binding.
fn exchange_binding<'a>(
    cx: &Context,
    source: &str,
    destination: String,
    routing_key: &'a str,
    arguments: &'a Table,
) -> Result<Described<'a>, Fault> {
    let (source, _) = (bindable(cx, source)?, bindable(cx, &destination)?);
    Ok(Described {
        source,
        destination: Destination::Exchange(destination),
        routing_key,
        arguments,
    })
}
