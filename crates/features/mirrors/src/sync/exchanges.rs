//! Copies the exchanges that lead to a copied queue, or whose names match the mirror's topics.
//!
//! No change cuts the way to a queue that is promoted or this cluster's own.

use std::collections::BTreeMap;

use futures_util::FutureExt;
use tidelog_core::Error;
use tidelog_metadata::{QueueChange, RouteId, Section};
use tidelog_queues::calls::mirrored::Declared;
use tidelog_queues::reach::queues_behind;
use tidelog_queues::{Binding, Destination, Exchange, QualifiedName, QueueId};
use tidelog_types::inventory::Kind;

use super::Run;
use crate::ledger;
use crate::sync::source_queues::{SourceQueue, SourceQueues, change, key, name_in};

struct Exchanges<'a> {
    run: &'a Run<'a>,
    source: &'a SourceQueues,
    queues: &'a BTreeMap<QueueId, &'a SourceQueue>,
    wanted: BTreeMap<QualifiedName, Declared>,
}

pub(super) async fn copy(
    run: &Run<'_>,
    source: &SourceQueues,
    queues: &BTreeMap<QueueId, &SourceQueue>,
) -> Result<(), Error> {
    if !run.link.is_native() {
        return Ok(());
    }
    let mut exchanges = Exchanges { run, source, queues, wanted: BTreeMap::new() };
    exchanges.select()?;
    // Removals come first, because they can delete an auto-delete exchange that is still wanted.
    exchanges.remove().await;
    let mut declared = Vec::new();
    for wanted in exchanges.wanted.values() {
        declared.extend(exchanges.declare(wanted).await.then_some(wanted));
    }
    let machine = run.link.cluster.machine();
    let gone = ledger::removed(&run.ledger, Section::Exchanges, |key| {
        name_in(key).and_then(|name| machine.queues().exchange(&name)).is_none()
    });
    let added = ledger::added(declared.iter().map(|wanted| key(&wanted.name)));
    run.record(Section::Exchanges, [added, gone].concat()).await?;
    for wanted in declared {
        exchanges.bind(wanted).await;
    }
    Ok(())
}

impl Exchanges<'_> {
    fn select(&mut self) -> Result<(), Error> {
        let machine = self.run.link.cluster.machine();
        let pattern = super::selection::TopicFilter::new(&self.run.link.settings)?;
        self.queues
            .iter()
            .flat_map(|(id, queue)| queue.definition.exchanges(*id))
            .for_each(|declared| self.add(declared));
        for (declared, queues) in
            self.source.topology.iter().flat_map(|topology| topology.exchanges())
        {
            let name = &declared.name;
            if self.is_copy(name) || pattern.is_match(&name.name) {
                for queue in queues
                    .iter()
                    .map(|queue| name.sibling(queue))
                    .filter(|queue| machine.queues().named(queue).is_none())
                {
                    self.run.about(Kind::Exchanges).note(format_args!(
                        "exchange {name} lacks its binding to queue {queue}, which is not copied"
                    ));
                }
                self.add(declared);
            }
        }
        Ok(())
    }

    fn add(&mut self, mut declared: Declared) {
        let bindings = std::mem::take(&mut declared.bindings);
        self.wanted.entry(declared.name.clone()).or_insert(declared).bindings.extend(bindings);
    }

    async fn remove(&self) {
        let machine = self.run.link.cluster.machine();
        for (name, local) in
            Vec::from_iter(machine.queues().exchanges_from(QualifiedName::default()))
        {
            let wanted = self.wanted.get(name);
            let is_deleted = wanted.is_none()
                && self.source.topology.is_some()
                && self.is_copy(name)
                && !is_built_in(name);
            if is_deleted && self.may_cut(name) {
                self.apply(name, QueueChange::DeleteExchange(name.clone())).await;
                continue;
            }
            for binding in &local.bindings {
                if wanted.is_none_or(|wanted| !wanted.bindings.contains_key(binding))
                    && self.is_followed(name, binding)
                {
                    self.apply(name, QueueChange::Unbind(name.clone(), binding.clone())).await;
                }
            }
        }
    }

    /// Whether this pass would have seen the binding if the source had it.
    fn is_followed(&self, from: &QualifiedName, binding: &Binding) -> bool {
        match &binding.destination {
            Destination::Queue(id) => self.queues.contains_key(id),
            Destination::Exchange(to) => {
                let to = from.sibling(to);
                let is_known = self.wanted.contains_key(&to)
                    || self.source.topology.is_some() && (self.is_copy(&to) || is_built_in(&to));
                self.is_copy(from) && is_known && self.may_cut(&to)
            }
        }
    }

    /// Returns whether the exchange can take the source's bindings.
    async fn declare(&self, Declared { name, exchange, .. }: &Declared) -> bool {
        let shape = |of: &Exchange| {
            (of.kind, of.durable, of.auto_delete, of.internal, of.alternate.clone())
        };
        let create = QueueChange::CreateExchange(name.clone(), exchange.clone());
        let Some(local) = self.run.link.cluster.machine().queues().exchange(name) else {
            return self.apply(name, create).await;
        };
        if shape(&local) == shape(exchange) {
            let set_user = QueueChange::SetUser(
                RouteId::Alternate(name.clone()),
                exchange.alternate_user.clone(),
            );
            return local.alternate_user == exchange.alternate_user
                || self.apply(name, set_user).await;
        } else if (self.run.ledger.has(Section::Exchanges, &key(name)) || self.run.has_rejoined())
            && self.may_cut(name)
        {
            return self.apply(name, QueueChange::DeleteExchange(name.clone())).await
                && self.apply(name, create).await;
        }
        let scope = self.run.about(Kind::Exchanges);
        let text = format!(
            "exchange {name} already exists here with another type or other settings: delete it here"
        );
        if local.kind == exchange.kind {
            scope.ask(&format!("exchange:{}", name.name), text)
        } else {
            scope.fail(text)
        }
        local.kind == exchange.kind
    }

    async fn bind(&self, Declared { name, exchange, bindings }: &Declared) {
        let machine = self.run.link.cluster.machine();
        let local = machine.queues().exchange(name).unwrap_or_default();
        let lacks = |to: &str| {
            let to = name.sibling(to);
            let is_missing = !to.name.is_empty() && machine.queues().exchange(&to).is_none();
            if is_missing {
                self.run.about(Kind::Exchanges).note(format_args!(
                    "exchange {name} leads to exchange {to}, which is not copied"
                ));
            }
            is_missing
        };
        exchange.alternate.as_deref().map(lacks);
        for (binding, user) in bindings {
            let exists = local.bindings.contains(binding);
            let bind = match (&binding.destination, user) {
                _ if exists && local.user_of(binding) == user.as_ref() => continue,
                (Destination::Exchange(to), _) if lacks(to) => continue,
                (_, Some(user)) => QueueChange::BindAs(name.clone(), binding.clone(), user.clone()),
                (_, None) if exists => {
                    QueueChange::SetUser(RouteId::Binding(name.clone(), binding.clone()), None)
                }
                (_, None) => QueueChange::Bind(name.clone(), binding.clone()),
            };
            self.apply(name, bind).await;
        }
    }

    fn is_copy(&self, name: &QualifiedName) -> bool {
        self.wanted.contains_key(name) || self.run.ledger.has(Section::Exchanges, &key(name))
    }

    /// Whether only copies are behind an exchange. Reports it otherwise.
    fn may_cut(&self, name: &QualifiedName) -> bool {
        let machine = self.run.link.cluster.machine();
        let own = queues_behind(machine.queues(), name)
            .into_iter()
            .find(|queue| !self.run.link.copies(queue.topic));
        if let Some(queue) = own {
            self.run.about(Kind::Exchanges).differ(format_args!("exchange {name} keeps routes that the source lacks, because it leads to this cluster's queue {}", queue.name));
        }
        own.is_none()
    }

    async fn apply(&self, name: &QualifiedName, wanted: QueueChange) -> bool {
        self.run
            .about(Kind::Exchanges)
            .apply(
                format!("exchange {name} or its bindings"),
                change(self.run.link, wanted, name).boxed(),
            )
            .await
    }
}

fn is_built_in(name: &QualifiedName) -> bool {
    name.name.starts_with("amq.")
}
