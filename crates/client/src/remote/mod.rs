//! Tiered storage: the status and the checks of a cluster's object store, and restores from it.
//!
//! Producers and consumers need none of this. They use a tiered topic like any other.

mod restore;
mod status;

use std::sync::Arc;
use std::time::Duration;

use tidelog_proto::v1;
use tidelog_proto::v1::backup_service_client::BackupServiceClient;
use tidelog_proto::v1::remote_service_client::RemoteServiceClient;
use tidelog_types::{Offset, Timestamp, TopicName, TopicPartition};

pub use self::restore::{ClusterBackup, ClusterRestore, TopicBackup, TopicRestore};
pub use self::status::{RemotePartition, RemoteStatus, RemoteTopic, RestorableTopic};
use crate::cluster::{Cluster, PreferredBroker, Timeouts, call};
pub use crate::move_report::MoveReport;
use crate::{Client, Error};

/// How much longer than other calls a broker may work in the store.
const WORK: Duration = Duration::from_secs(300);

macro_rules! request {
    ($remote:expr, $extra:expr, $method:ident, $request:expr) => {
        request!($remote, $extra, RemoteServiceClient::$method, $request)
    };
    ($remote:expr, $extra:expr, $client:ident::$method:ident, $request:expr) => {{
        let preferred = PreferredBroker::default();
        call!($remote.cluster, &preferred, $remote.timeouts($extra), $client::$method, $request)
            .await
    }};
}

/// The calls for a cluster's object store. They fail with `REMOTE_STORAGE_FAILED` if a broker cannot
/// use it.
#[derive(Clone, Debug)]
pub struct Remote {
    cluster: Arc<Cluster>,
}

/// What [`Remote::check`] does beyond comparing sizes.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct CheckOptions {
    /// Download the objects, and verify their checksums.
    pub read: bool,
    /// Rebuild a damaged manifest, and upload damaged objects again from any replica's disk.
    pub repair: bool,
    /// Let a repair use listed objects that no checksum ties to the partition's log.
    pub trust_listing: bool,
    /// Let a repair turn the records that it cannot recover into a gap, which readers skip.
    pub accept_loss: bool,
}

/// Whether a cluster could be restored.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct CheckedBackup {
    /// Why a restore would fail or be incomplete, and which brokers cannot use the store.
    pub problems: Vec<String>,
    /// The time up to which all topics with enabled uploads are complete, if there are any.
    pub complete_to: Option<Timestamp>,
}

/// The result of checking some objects of a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Checked {
    /// Where to continue, unless these were the last objects.
    pub next: Option<Offset>,
    /// The number of data objects.
    pub objects: u64,
    /// Their size.
    pub bytes: u64,
    /// One line for each missing or corrupt object.
    pub problems: Vec<String>,
    /// The problems that were repaired.
    pub repaired: Vec<String>,
    /// The problems that were turned into gaps.
    pub lost: Vec<String>,
    /// With the last objects: how many others wait for garbage collection.
    pub unreferenced: u64,
    /// With the last objects: those with records that the log has lost, as in an unsafe recovery.
    pub orphaned: Vec<String>,
}

impl Client {
    /// The calls for tiered storage.
    #[must_use]
    pub fn remote(&self) -> Remote {
        Remote { cluster: Arc::clone(self.cluster()) }
    }
}

impl Remote {
    /// The state of `topics` or, without any, of all that use the store.
    pub async fn status(&self, topics: &[TopicName]) -> Result<RemoteStatus, Error> {
        let request =
            v1::DescribeRemoteRequest { topics: topics.iter().map(TopicName::to_string).collect() };
        RemoteStatus::from_proto(request!(self, Duration::ZERO, describe_remote, request)?)
    }

    /// Compares the objects from offset `from` on with the manifest, as far as one call gets.
    pub async fn check(
        &self,
        partition: &TopicPartition,
        from: Offset,
        options: CheckOptions,
    ) -> Result<Checked, Error> {
        let request = v1::CheckRemoteRequest {
            topic: partition.topic.to_string(),
            partition: partition.partition.0,
            offset: from.0,
            read: options.read,
            repair: options.repair,
            trust_listing: options.trust_listing,
            accept_loss: options.accept_loss,
        };
        let v1::CheckRemoteResponse {
            next_offset,
            objects,
            bytes,
            problems,
            repaired,
            lost,
            unreferenced,
            orphaned,
        } = request!(self, WORK, check_remote, request)?;
        Ok(Checked {
            next: next_offset.map(Offset),
            objects,
            bytes,
            problems,
            repaired,
            lost,
            unreferenced,
            orphaned,
        })
    }

    /// Uploads the stable records of a partition now, and returns the offset after them.
    pub async fn flush(&self, partition: &TopicPartition) -> Result<Offset, Error> {
        self.upload(partition, v1::FlushRemoteRequest::default()).await
    }

    /// Like [`Remote::flush`]. The leader then evicts all its closed segments, so that a move copies little.
    pub async fn evict(&self, partition: &TopicPartition) -> Result<Offset, Error> {
        self.upload(partition, v1::FlushRemoteRequest { evict: true, ..Default::default() }).await
    }

    /// Uploads the metadata and the committed offsets now.
    pub async fn flush_backup(&self) -> Result<(), Error> {
        let request = v1::FlushBackupRequest {};
        request!(self, WORK, BackupServiceClient::flush_backup, request).map(drop)
    }

    /// Like [`Remote::flush_backup`], and then reads the backup as a restore would.
    pub async fn check_backup(&self) -> Result<CheckedBackup, Error> {
        let request = v1::CheckBackupRequest {};
        let checked = request!(self, WORK, BackupServiceClient::check_backup, request)?;
        Ok(CheckedBackup {
            problems: checked.problems,
            complete_to: checked.complete_time_ms.map(Timestamp),
        })
    }

    /// Makes the brokers use a store that was emptied or replaced. Returns false if they use it already.
    pub async fn claim_store(&self) -> Result<bool, Error> {
        let request = v1::ClaimStoreRequest { overrule: false };
        Ok(request!(self, WORK, BackupServiceClient::claim_store, request)?.claimed)
    }

    /// Like [`Remote::claim_store`], even if brokers with a newer or another history have used the store. Their
    /// uploads are lost. Call [`Remote::overrule`] for each partition afterwards.
    pub async fn overrule_store(&self) -> Result<bool, Error> {
        let request = v1::ClaimStoreRequest { overrule: true };
        Ok(request!(self, WORK, BackupServiceClient::claim_store, request)?.claimed)
    }

    /// Supersedes the uploads that a partition's log does not know, and returns the end of its own.
    pub async fn overrule(&self, partition: &TopicPartition) -> Result<Offset, Error> {
        self.upload(partition, v1::FlushRemoteRequest { overrule: true, ..Default::default() })
            .await
    }

    /// Starts to restore a lost cluster into this one, which must be empty. [`Remote::status`] shows
    /// when that has finished.
    pub async fn restore_cluster(&self, restore: &ClusterRestore) -> Result<ClusterBackup, Error> {
        let request = restore.to_proto();
        ClusterBackup::from_proto(request!(self, WORK, restore_cluster, request)?)
    }

    /// Starts to restore a deleted topic.
    pub async fn restore_topic(
        &self,
        topic: &TopicName,
        restore: &TopicRestore,
    ) -> Result<TopicBackup, Error> {
        let request = restore.to_proto(topic);
        let v1::RestoreTopicResponse { topic, notes, losses, report } =
            request!(self, WORK, restore_topic, request)?;
        let report = report.map(MoveReport::from_proto);
        Ok(TopicBackup {
            notes,
            losses,
            report,
            ..TopicBackup::from_proto(topic.unwrap_or_default())?
        })
    }

    async fn upload(
        &self,
        partition: &TopicPartition,
        options: v1::FlushRemoteRequest,
    ) -> Result<Offset, Error> {
        let request = v1::FlushRemoteRequest {
            topic: partition.topic.to_string(),
            partition: partition.partition.0,
            ..options
        };
        Ok(Offset(request!(self, WORK, flush_remote, request)?.end_offset))
    }

    fn timeouts(&self, extra: Duration) -> Timeouts {
        let per_broker = self.cluster.request_timeout() + extra;
        Timeouts { per_broker, total: per_broker + self.cluster.request_timeout() }
    }
}
