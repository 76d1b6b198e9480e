//! What a client can do with queues, in any protocol. [`crate`] explains how they work.
//!
//! A queue's permissions are those of its topic and its group. An exchange's are those of the topic
//! `exchange.NAME`, which need not exist.

pub mod backup;
mod configure;
mod consumer;
mod declare;
pub mod definitions;
mod exchanges;
mod handle;
pub mod handover;
mod maker;
pub mod mirrored;
pub mod native;
mod redrive;
pub mod route_users;
mod routes;
mod saved;
mod setting_texts;
pub mod share_groups;
pub(crate) mod topology;
mod work;

use std::sync::Arc;

use futures_util::future::BoxFuture;
use tidelog_core::auth::{Operation, Resource};
use tidelog_core::cluster::rejected;
use tidelog_core::features::Internals;
use tidelog_core::limits::{self, Backoff};
use tidelog_core::security::audit::changes::Change;
use tidelog_core::security::call_limits::Class;
use tidelog_core::security::propagation;
use tidelog_core::{Error, Session, invalid};
use tidelog_metadata::{Command, QueueChange};
use tidelog_types::ErrorCode;
use tokio::time::Instant;
use tracing::info;

pub use self::consumer::{Consumer, ConsumerEvent, ConsumerOptions};
pub use self::declare::NewQueue;
pub use self::handle::{PendingSend, QueueHandle};
pub use self::redrive::{RedriveLimit, Redriven};
pub use self::routes::Routes;
pub(crate) use self::routes::{Traced, routing_keys, trace};
use crate::{OwnerGuard, QualifiedName, Queue, group_name, topic_name};

type Response<'a, T> = BoxFuture<'a, Result<T, Error>>;

/// A caller's access to queues and exchanges. Cloning is cheap.
#[derive(Clone, Debug)]
pub struct Queues {
    session: Session,
    connection: Option<Arc<OwnerGuard>>,
}

/// What a caller wants to do with a queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// Read its settings and counts. Needs Describe on the topic.
    Describe,
    /// Write records. Needs Write on the topic.
    Send,
    /// Receive, settle, purge or seek. Needs Read on the topic and on the group.
    Work,
    /// Change its settings. Needs AlterConfigs on the topic.
    Configure,
    /// Delete it. Needs Delete on a topic that it owns, and otherwise on the group.
    Delete,
}

/// Gives a [`Session`] access to queues.
pub trait QueueAccess {
    /// Gives access to queues.
    #[must_use]
    fn queues(&self) -> Queues;

    /// Like [`Self::queues`], for a connection that can own exclusive queues. They are deleted
    /// after the last clone is dropped.
    #[must_use]
    fn queues_of_connection(&self) -> Queues;
}

impl QueueAccess for Session {
    fn queues(&self) -> Queues {
        Queues { session: self.clone(), connection: None }
    }

    fn queues_of_connection(&self) -> Queues {
        Queues { session: self.clone(), connection: Some(Arc::new(OwnerGuard::new(&self.core))) }
    }
}

impl Queues {
    /// The caller's session.
    #[must_use]
    pub const fn session(&self) -> &Session {
        &self.session
    }

    /// Returns 32 random hexadecimal digits, for a name or an id that the broker makes up.
    #[must_use]
    pub fn random_id(&self) -> String {
        self.session.core.env.random_uuid().simple().to_string()
    }

    /// Looks up a queue. Refreshes the metadata before it reports that the queue does not exist.
    #[inline(never)]
    pub fn open<'a>(
        &'a self,
        name: &'a QualifiedName,
        access: Access,
    ) -> Response<'a, QueueHandle> {
        Box::pin(async move {
            if let Some(found) = self.find(name, access)? {
                return Ok(found);
            }
            self.session.core.cluster()?.refresh().await?;
            let missing =
                || Error::new(ErrorCode::ResourceNotFound, format!("queue {name} does not exist"));
            self.find(name, access)?.ok_or_else(missing)
        })
    }

    /// Lists up to `max` queues that the caller may describe, from `first` on, for as long as
    /// `continues` holds. They are sorted by namespace and name.
    #[inline(never)]
    pub fn list<'a>(
        &'a self,
        first: &'a QualifiedName,
        continues: &'a (dyn Fn(&QualifiedName) -> bool + Sync),
        max: usize,
    ) -> Response<'a, Vec<QueueHandle>> {
        Box::pin(async move {
            self.session.check_login()?;
            let cluster = self.session.core.cluster()?;
            cluster.refresh().await?;
            let machine = cluster.machine();
            let queues = machine.queues().from_name(first).take_while(|it| continues(&it.name));
            let handles = queues.filter_map(|queue| QueueHandle::new(self, queue).ok());
            Ok(handles
                .filter(|it| self.session.may_describe(Resource::Topic(it.topic())))
                .take(max)
                .collect())
        })
    }

    /// Deletes the exclusive queues of this connection. What it cannot delete is deleted later.
    #[inline(never)]
    pub fn close(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let (Ok(cluster), Some(connection)) = (self.session.core.cluster(), &self.connection)
            else {
                return;
            };
            let machine = cluster.machine();
            for queue in
                machine.queues().all().filter(|queue| queue.owner == Some(connection.owner))
            {
                if self.delete_unchecked(queue).await.is_err() {
                    return;
                }
            }
        })
    }

    /// Looks up a queue in the local metadata. The caller is authorized even if it does not exist.
    fn find(&self, name: &QualifiedName, access: Access) -> Result<Option<QueueHandle>, Error> {
        let machine = self.session.core.cluster()?.machine();
        let Some(queue) = machine.queues().named(name) else {
            return self
                .authorize(access, &topic_name(name), group_name(name).as_str(), true)
                .map(|()| None);
        };
        let handle = QueueHandle::new(self, queue)?;
        handle.authorize(access).map(|()| Some(handle))
    }

    fn authorize(
        &self,
        access: Access,
        topic: &str,
        group: &str,
        owns_topic: bool,
    ) -> Result<(), Error> {
        let (session, topic, group) =
            (&self.session, Resource::Topic(topic), Resource::Group(group));
        match access {
            Access::Describe => session.authorize(Operation::Describe, topic),
            Access::Send => session.authorize(Operation::Write, topic),
            Access::Configure => session.authorize(Operation::AlterConfigs, topic),
            Access::Work => {
                session.authorize(Operation::Read, topic)?;
                session.authorize(Operation::Read, group)
            }
            Access::Delete => {
                session.authorize(Operation::Delete, if owns_topic { topic } else { group })
            }
        }
    }

    /// Another connection may only send to an exclusive queue. Operators may also look at it, or
    /// delete it.
    fn check_owner(&self, queue: &Queue, access: Access) -> Result<(), Error> {
        let caller = self.connection.as_ref().map(|connection| connection.owner);
        let is_open = access == Access::Send || (caller.is_none() && access != Access::Work);
        if is_open || queue.owner.is_none() || queue.owner == caller {
            return Ok(());
        }
        let message = format!("queue {} is in exclusive use by another connection", queue.name);
        Err(Error::new(ErrorCode::QueueLocked, message))
    }

    async fn delete_unchecked(&self, queue: &Queue) -> Result<(), Error> {
        self.change(
            QueueChange::Delete(queue.id),
            Change::new("DeleteQueue", "Queue", &queue.name, ""),
        )
        .await
    }

    /// Proposes a change, and waits until all live brokers have applied it. Clients expect that what
    /// they declare through one broker works through any other.
    pub async fn change(&self, change: QueueChange, audit: Change) -> Result<(), Error> {
        let (core, deadline) = (&self.session.core, Instant::now() + limits::ADMIN_TIMEOUT_DEFAULT);
        // AMQP has no error that asks a client to retry, so wait for a permit.
        let mut backoff = Backoff::default();
        let _permit = loop {
            match self.session.admit(Class::Admin) {
                Err(_) if backoff.wait(deadline).await => {}
                admitted => break admitted?,
            }
        };
        let cluster = core.cluster()?;
        cluster.machine().queues().check(&change).map_err(invalid)?;
        let command = Command::ChangeQueues { change };
        if cluster.machine().permits(&command).is_err() {
            cluster.catch_up(deadline).await?;
            cluster.machine().permits(&command).map_err(rejected)?;
        }
        let (action, resource) = (audit.action, audit.resource.clone());
        self.session.audited([audit], cluster.propose(&command, deadline)).await?;
        info!(action, resource, "changed the queues");
        propagation::confirm(core, &cluster).await;
        Ok(())
    }
}
