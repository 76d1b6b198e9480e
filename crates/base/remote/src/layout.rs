//! The names of objects.
//!
//! ```text
//! CLUSTER/topics/TOPIC_ID/PARTITION/data/ID       blocks of batches, and a footer
//! CLUSTER/topics/TOPIC_ID/PARTITION/pages/ID      older rows of the manifest
//! CLUSTER/topics/TOPIC_ID/PARTITION/manifests/ID  the manifest, and the partition's state
//! CLUSTER/metadata/ID                             a snapshot of the metadata
//! CLUSTER/offsets/COORDINATOR/ID                  a snapshot of a coordinator
//! CLUSTER/successors/CLUSTER                      says that a restored cluster owns these objects
//! CLUSTER/points/ID                               how far each partition was uploaded
//! CLUSTER/claims/ID                               ties the store to the cluster's history
//! CLUSTER/probes/ID                               written and deleted by `tidelog doctor`
//! ```

use std::fmt::Display;

use tidelog_state::ClusterId;
use tidelog_state::archive::{Origin, Row};
use tidelog_types::PartitionId;

/// A folder of the bucket.
#[derive(Clone, Debug, Default, PartialEq, Eq, derive_more::Display)]
pub struct Folder(String);

/// The kinds of object that a partition has.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ObjectKind {
    /// A manifest.
    Manifest,
    /// A page.
    Page,
    /// A data object.
    Data,
}

impl ObjectKind {
    /// All kinds. An object refers only to those of later kinds, so this is the order of deletion.
    pub const ALL: [Self; 3] = [Self::Manifest, Self::Page, Self::Data];

    /// The kind of the object that `row` describes.
    #[must_use]
    pub fn of(row: &Row) -> Self {
        if row.is_page() { Self::Page } else { Self::Data }
    }
}

impl Folder {
    /// The folder that has one folder per cluster.
    pub const ROOT: Self = Self(String::new());

    /// The folder that has one folder per partition of a topic.
    #[must_use]
    pub fn topic(origin: Origin) -> Self {
        Self(format!("{}/topics/{}", origin.cluster, origin.topic))
    }

    /// The folder for one kind of a partition's objects.
    #[must_use]
    pub fn partition(origin: Origin, partition: PartitionId, kind: ObjectKind) -> Self {
        Self::topic(origin).child(partition).child(match kind {
            ObjectKind::Manifest => "manifests",
            ObjectKind::Page => "pages",
            ObjectKind::Data => "data",
        })
    }

    /// The snapshots of a cluster's metadata.
    #[must_use]
    pub fn metadata(cluster: ClusterId) -> Self {
        Self(format!("{cluster}/metadata"))
    }

    /// The folder that has one folder of snapshots per coordinator.
    #[must_use]
    pub fn offsets(cluster: ClusterId) -> Self {
        Self(format!("{cluster}/offsets"))
    }

    /// The recovery points of a cluster.
    #[must_use]
    pub fn points(cluster: ClusterId) -> Self {
        Self(format!("{cluster}/points"))
    }

    /// A cluster's claims on the store.
    #[must_use]
    pub fn claims(cluster: ClusterId) -> Self {
        Self(format!("{cluster}/claims"))
    }

    /// The markers of the clusters that have taken over from `cluster`.
    #[must_use]
    pub fn successors(cluster: ClusterId) -> Self {
        Self(format!("{cluster}/successors"))
    }

    /// The objects with which the brokers of a cluster test their access.
    #[must_use]
    pub fn probes(cluster: ClusterId) -> Self {
        Self(format!("{cluster}/probes"))
    }

    /// A folder in this one.
    #[must_use]
    pub fn child(&self, name: impl Display) -> Self {
        Self(self.object(name))
    }

    /// The name of an object in this folder.
    pub fn object(&self, id: impl Display) -> String {
        format!("{self}/{id}")
    }
}

pub(crate) fn name_of(row: &Row, partition: PartitionId) -> String {
    Folder::partition(row.origin, partition, ObjectKind::of(row)).object(row.id)
}
