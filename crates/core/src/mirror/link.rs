//! One mirror together with its source, as a task or a call uses it.

use std::sync::Arc;

use tidelog_kafka::Call;
use tidelog_state::metadata::{
    Command, Machine, Mirror, MirrorChange, MirrorSettings, MirrorTables,
};
use tidelog_types::sync::MutexExt;
use tokio::time::Instant;

use super::source::{Layout, Source, failed};
use crate::cluster::{Cluster, rejected};
use crate::{Core, Error, limits};

/// A mirror's settings and its source's file, as they were when the link was opened.
#[derive(Debug)]
pub(super) struct Link {
    pub(super) core: Arc<Core>,
    pub(super) cluster: Arc<Cluster>,
    pub(super) name: String,
    pub(super) settings: MirrorSettings,
    pub(super) source: Arc<Source>,
}

impl Link {
    /// Opens the link of an existing mirror.
    pub(super) async fn open(core: &Arc<Core>, name: &str) -> Result<Self, Error> {
        let machine = core.cluster()?.machine();
        let mirror = find(&machine, name)?;
        let link = Self::with_settings(core, name, mirror.settings.clone()).await?;
        if mirror.is_running() {
            core.mirrors.sources.locked().insert(name.to_owned(), Arc::clone(&link.source));
        }
        Ok(link)
    }

    /// Opens a link for a mirror that may not exist yet.
    pub(super) async fn with_settings(
        core: &Arc<Core>,
        name: &str,
        settings: MirrorSettings,
    ) -> Result<Self, Error> {
        let known = core.mirrors.sources.locked().get(name).cloned();
        let source = Source::load(core, name, known).await?;
        Ok(Self {
            core: Arc::clone(core),
            cluster: core.cluster()?,
            name: name.to_owned(),
            settings,
            source,
        })
    }

    /// Asks the source for its brokers and for `topics`, or all topics.
    pub(super) async fn layout(&self, topics: Option<Vec<String>>) -> Result<Layout, Error> {
        let layout = self.source.layout(&self.core, topics).await?;
        self.check_cluster(&layout.cluster_id).map(|()| layout)
    }

    /// Checks that a response comes from the cluster that the mirror was created for.
    pub(super) fn check_cluster(&self, found: &str) -> Result<(), Error> {
        let expected = &self.settings.source_cluster;
        if found == self.cluster.id {
            return Err(failed("the source is this cluster itself"));
        } else if !expected.is_empty() && found != expected {
            return Err(failed(format!(
                "the source's file leads to cluster {found}, but the mirror copies cluster {expected}"
            )));
        }
        Ok(())
    }

    /// Sends a request to one of the source's brokers.
    pub(super) async fn call<C: Call>(
        &self,
        address: &str,
        request: &C,
    ) -> Result<C::Response, Error> {
        self.source.call(&self.core, address, request).await
    }

    pub(super) async fn change(&self, change: MirrorChange) -> Result<(), Error> {
        self::change(&self.cluster, &self.name, change).await
    }
}

pub(super) fn find<'a>(machine: &'a Machine, name: &str) -> Result<&'a Mirror, Error> {
    machine.mirrors().all().get(name).ok_or_else(|| rejected(MirrorTables::unknown(name)))
}

pub(super) async fn change(
    cluster: &Cluster,
    name: &str,
    change: MirrorChange,
) -> Result<(), Error> {
    propose(cluster, &Command::ChangeMirror { name: name.to_owned(), change }).await
}

/// Previews a command first, because the metadata log stores rejected commands too.
pub(super) async fn propose(cluster: &Cluster, command: &Command) -> Result<(), Error> {
    cluster
        .machine()
        .dry_run(command, cluster.node.now())
        .map_err(|rejection| cluster.rejected(rejection))?;
    cluster.propose(command, Instant::now() + limits::ADMIN_TIMEOUT_DEFAULT).await.map(drop)
}
