//! One mirror together with its source, as a task or a call uses it.

use std::collections::BTreeMap;
use std::sync::Arc;

use tidelog_core::cluster::{Cluster, rejected};
use tidelog_core::features::Internals;
use tidelog_core::{Core, Error};
use tidelog_kafka_wire::Call;
use tidelog_metadata::{
    Ledger, Machine, Mirror, MirrorChange, MirrorSettings, MirrorTables, Section,
};
use tidelog_proto::v1::{ExportToMirrorRequest, ExportToMirrorResponse};
use tidelog_types::sync::MutexExt;
use tidelog_types::{Offset, TopicId};

use crate::MirrorRuntime;
use crate::ledger::{self, Entries, change};
use crate::source::{Bound, Layout, Source, failed, list_offsets};

/// A mirror's settings and its source's file, as they were when the link was opened.
#[derive(Debug)]
pub(crate) struct Link {
    pub(crate) core: Arc<Core>,
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) name: String,
    pub(crate) settings: MirrorSettings,
    pub(crate) source: Arc<Source>,
}

impl Link {
    /// Opens the link of an existing mirror.
    pub(crate) async fn open(core: &Arc<Core>, name: &str) -> Result<Self, Error> {
        let machine = core.cluster()?.machine();
        let mirror = find(&machine, name)?;
        let link = Self::with_settings(core, name, mirror.settings.clone()).await?;
        if mirror.is_running() {
            core.runtime::<MirrorRuntime>()
                .sources
                .locked()
                .insert(name.to_owned(), Arc::clone(&link.source));
        }
        Ok(link)
    }

    /// Opens a link for a mirror that may not exist yet.
    pub(crate) async fn with_settings(
        core: &Arc<Core>,
        name: &str,
        settings: MirrorSettings,
    ) -> Result<Self, Error> {
        // The mirror's own tasks must keep expecting its cluster.
        let is_same = |mirror: &Mirror| mirror.settings.source_cluster == settings.source_cluster;
        let is_same = find(&core.cluster()?.machine(), name).is_ok_and(is_same);
        let known =
            core.runtime::<MirrorRuntime>().sources.locked().get(name).filter(|_| is_same).cloned();
        let source = Source::load(core, name, known).await?;
        source.expect_cluster(&settings.source_cluster);
        Ok(Self {
            core: Arc::clone(core),
            cluster: core.cluster()?,
            name: name.to_owned(),
            settings,
            source,
        })
    }

    /// Asks the source for its brokers and for `topics`, or all topics.
    pub(crate) async fn layout(&self, topics: Option<Vec<String>>) -> Result<Layout, Error> {
        let layout = self.source.layout(&self.core, topics).await?;
        self.check_cluster(&layout.cluster_id).map(|()| layout)
    }

    /// Checks that a response comes from the cluster that the mirror was created for.
    pub(crate) fn check_cluster(&self, found: &str) -> Result<(), Error> {
        let expected = &self.settings.source_cluster;
        if found == self.cluster.id {
            return Err(failed("the source is this cluster itself"));
        } else if !expected.is_empty() && found != expected {
            return Err(failed(format!(
                "the source's file leads to cluster {found}, but the mirror copies cluster {expected}: if that was restored, repeat `tidelog mirror create` with all its flags and --replace"
            )));
        }
        Ok(())
    }

    /// Sends a request to one of the source's brokers.
    pub(crate) async fn call<C: Call>(
        &self,
        address: &str,
        request: &C,
    ) -> Result<C::Response, Error> {
        self.source.call(&self.core, address, request).await
    }

    /// The high watermarks of the source's `topics`, by partition.
    pub(crate) async fn ends(
        &self,
        layout: &Layout,
        topics: Vec<String>,
    ) -> BTreeMap<String, Vec<Result<Offset, Error>>> {
        self.bounds(layout, topics, Bound::HighWatermark).await
    }

    /// One end of the logs of the source's `topics`, by partition.
    pub(crate) async fn bounds(
        &self,
        layout: &Layout,
        topics: Vec<String>,
        bound: Bound,
    ) -> BTreeMap<String, Vec<Result<Offset, Error>>> {
        let mut ends = BTreeMap::<_, Vec<_>>::new();
        let mut by_broker = BTreeMap::<_, Vec<_>>::new();
        for name in &topics {
            for number in
                0..layout.topics.get(name).map_or(0, |topic| topic.partitions.len()).max(1)
            {
                let queued = layout.locate(name, 0, number as u32).map(|at| {
                    by_broker.entry(at.address.clone()).or_default().push((at, name, number))
                });
                ends.entry(name.clone()).or_default().push(queued.map(|()| Offset::ZERO));
            }
        }
        for (address, partitions) in by_broker {
            let located = Vec::from_iter(partitions.iter().map(|(at, ..)| at));
            let list = async {
                let mut connection = self.source.connect(&self.core, &address).await?;
                let listed = list_offsets(&mut connection, &located, bound).await?;
                self.source.release(connection);
                Ok(listed)
            };
            let listed = Box::pin(list)
                .await
                .unwrap_or_else(|error: Error| vec![Err(error); partitions.len()]);
            for ((_, name, number), end) in partitions.into_iter().zip(listed) {
                ends.get_mut(name).expect("each topic has an entry")[number] = end;
            }
        }
        ends
    }

    /// Asks a Tidelog source for what Kafka's protocol lacks.
    pub(crate) async fn export(
        &self,
        request: ExportToMirrorRequest,
    ) -> Result<ExportToMirrorResponse, Error> {
        let exported = Box::pin(self.source.native()?.call(&request)).await?;
        self.check_cluster(&exported.cluster_id).map(|()| exported)
    }

    pub(crate) fn is_native(&self) -> bool {
        self.source.native().is_ok()
    }

    /// Whether this mirror copies a topic now.
    pub(crate) fn copies(&self, topic: TopicId) -> bool {
        self.cluster
            .machine()
            .mirrors()
            .copying(topic)
            .is_some_and(|(mirror, _)| *mirror == self.name)
    }

    pub(crate) fn ledger(&self) -> Ledger {
        self.cluster.machine().ledger(&self.name)
    }

    pub(crate) async fn record(&self, section: Section, entries: Entries) -> Result<(), Error> {
        ledger::record(&self.cluster, &self.name, section, entries).await
    }

    pub(crate) async fn change(&self, change: MirrorChange) -> Result<(), Error> {
        self::change(&self.cluster, &self.name, change).await
    }
}

pub(crate) fn find<'a>(machine: &'a Machine, name: &str) -> Result<&'a Mirror, Error> {
    machine.mirrors().all().get(name).ok_or_else(|| rejected(MirrorTables::unknown(name)))
}
