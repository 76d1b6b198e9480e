//! The legacy layouts of the queues' and exchanges' later fields. They are frozen.
//!
//! ```text
//! change       9 | queue | topic | rights
//!              11 | queue | topic | option rights | awaited
//!              12 | name | exchange | the user of its alternate
//! permissions  map of (queue id, rights) | the used topics
//! routes       vouching_since | map of (queue id, awaited)
//!              | for each exchange: option user of its alternate, and of each binding
//! rights       is_guest | option delegator, of which one is set
//! awaited      list of names, not empty
//! ```

use std::collections::BTreeMap;
use std::sync::Arc;

use tidelog_state::codec::{DecodeError, Reader, Writer};
use tidelog_state::queue::{Delegator, Queue, QueueId};
use tidelog_types::CollectTree;

use super::{Exchange, QueueChange, QueueTables};

type Rights = (bool, Option<Delegator>);

/// The changes with the tags 9, 11 and 12.
pub(super) struct CreateWithAdditions;

impl CreateWithAdditions {
    pub(super) fn write(writer: &mut Writer, change: &QueueChange) -> bool {
        match change {
            QueueChange::Create(queue, topic) => match (rights(queue), awaited(queue)) {
                (None, None) => return false,
                (Some(rights), None) => writer.tag(9).write(queue).write(topic).write(&rights),
                (rights, Some(names)) => {
                    writer.tag(11).write(queue).write(topic).write(&rights).write(&names)
                }
            },
            QueueChange::CreateExchange(name, exchange) => match &exchange.alternate_user {
                None => return false,
                Some(user) => writer.tag(12).write(name).write(exchange).write(user),
            },
            _ => return false,
        };
        true
    }

    pub(super) fn read(reader: &mut Reader<'_>) -> Result<Option<QueueChange>, DecodeError> {
        if reader.skip_tag(12) {
            let (name, exchange, user) = reader.read()?;
            let exchange = Exchange { alternate_user: Some(user), ..exchange };
            return Ok(Some(QueueChange::CreateExchange(name, exchange)));
        }
        let awaits = reader.skip_tag(11);
        if !awaits && !reader.skip_tag(9) {
            return Ok(None);
        }
        let (mut queue, topic): (Box<Queue>, _) = reader.read()?;
        if !awaits || reader.read()? {
            (queue.is_guest, queue.delegator) = reader.read()?;
            reader.require(queue.has_permissions())?;
        }
        if awaits {
            queue.awaited_queues = reader.read_if(|names: &mut Vec<_>| !names.is_empty())?;
        }
        Ok(Some(QueueChange::Create(queue, topic)))
    }
}

impl QueueTables {
    pub(crate) fn has_permissions(&self) -> bool {
        !self.used_topics.is_empty() || self.all().any(|queue| queue.has_permissions())
    }

    pub(crate) fn write_permissions(&self, writer: &mut Writer) {
        writer.write(&self.by_queue(rights)).write(&self.used_topics);
    }

    pub(crate) fn read_permissions(&mut self, reader: &mut Reader<'_>) -> Result<(), DecodeError> {
        for (id, rights) in reader.read::<BTreeMap<QueueId, Rights>>()? {
            let queue = Arc::make_mut(self.queues.get_mut(&id).ok_or(reader.malformed())?);
            (queue.is_guest, queue.delegator) = rights;
            reader.require(queue.has_permissions())?;
        }
        self.used_topics = reader.read()?;
        Ok(())
    }

    pub(crate) fn has_routes(&self) -> bool {
        self.vouching_since.is_some()
            || self.exchanges.values().any(|exchange| {
                exchange.alternate_user.is_some() || !exchange.binding_users.is_empty()
            })
            || self.all().any(|queue| !queue.awaited_queues.is_empty())
    }

    pub(crate) fn write_routes(&self, writer: &mut Writer) {
        writer.write(&self.vouching_since).write(&self.by_queue(awaited));
        for exchange in self.exchanges.values() {
            writer.write(&exchange.alternate_user);
            exchange.bindings.iter().for_each(|binding| writer.option(exchange.user_of(binding)));
        }
    }

    pub(crate) fn read_routes(&mut self, reader: &mut Reader<'_>) -> Result<(), DecodeError> {
        self.vouching_since = reader.read()?;
        for (id, names) in reader.read::<BTreeMap<QueueId, Vec<String>>>()? {
            reader.require(!names.is_empty())?;
            let queue = self.queues.get_mut(&id).ok_or(reader.malformed())?;
            Arc::make_mut(queue).awaited_queues = names;
        }
        for exchange in self.exchanges.values_mut().map(Arc::make_mut) {
            exchange.alternate_user = reader.read()?;
            for binding in &exchange.bindings {
                if let Some(user) = reader.read()? {
                    exchange.binding_users.insert(Arc::new(binding.clone()), user);
                }
            }
        }
        Ok(())
    }

    fn by_queue<T>(&self, part: fn(&Queue) -> Option<T>) -> BTreeMap<QueueId, T> {
        self.all().filter_map(|queue| Some((queue.id, part(queue)?))).collect_tree()
    }
}

fn rights(queue: &Queue) -> Option<Rights> {
    queue.has_permissions().then(|| (queue.is_guest, queue.delegator.clone()))
}

fn awaited(queue: &Queue) -> Option<Vec<String>> {
    Some(queue.awaited_queues.clone()).filter(|names| !names.is_empty())
}
