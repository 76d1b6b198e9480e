//! Manages mirrors: read-only copies of another cluster's topics, with the same offsets.
//!
//! ```no_run
//! # async fn example(client: tidelog_client::Client) -> Result<(), tidelog_client::Error> {
//! use tidelog_client::mirrors::NewMirror;
//!
//! let mirror = client.mirror("old");
//! mirror.create(NewMirror::new("orders")).await?;
//! // Later, once the producers have stopped:
//! while let Some(reason) = mirror.promote(&[]).await?.waiting_for {
//!     eprintln!("waiting: {reason}");
//!     tokio::time::sleep(std::time::Duration::from_secs(1)).await;
//! }
//! # Ok(()) }
//! ```
//!
//! Every call is safe to repeat. One that must reach the source fails with `MIRROR_SOURCE_FAILED` if
//! it cannot. An empty list of topics means all.

mod results;
mod status;

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use tidelog_proto::v1::mirror_service_client::MirrorServiceClient;
use tidelog_proto::v1::{self, MirrorAction};
use tidelog_types::{Offset, TopicName, TopicPartition};

pub use self::results::{
    Comparison, MirrorPreview, Promotion, Rejoin, RejoinedTopic, StateComparison,
};
pub use self::status::{MirrorPartition, MirrorStatus, MirrorTopic, Omission};
use crate::cluster::{ANY_BROKER, Cluster, PreferredBroker, Timeouts, call};
pub use crate::move_report::MoveReport;
use crate::{Client, Error};

/// The usual number of offsets that a failover skips.
pub const OFFSET_GAP_DEFAULT: u64 = 100_000_000;

/// How long a broker may take beyond the request timeout: if it waits for the partitions' leaders,
/// and if it reads from the source.
const LOCAL: Duration = Duration::from_secs(20);
const REMOTE: Duration = Duration::from_secs(300);

macro_rules! request {
    ($cluster:expr, $extra:expr, $method:ident, $request:expr) => {{
        let per_broker = $cluster.request_timeout() + $extra;
        let timeouts = Timeouts { per_broker, total: per_broker + $cluster.request_timeout() };
        let preferred = PreferredBroker::default();
        call!($cluster, &preferred, timeouts, MirrorServiceClient::$method, $request).await
    }};
}

/// A handle to one mirror, which may not exist yet.
#[derive(Clone, Debug)]
pub struct Mirror {
    cluster: Arc<Cluster>,
    name: String,
    validate_only: bool,
    accepted: Vec<String>,
    rewinds_groups: bool,
}

/// What a mirror copies besides records and topic configs.
#[derive(Clone, Debug)]
#[must_use]
pub struct NewMirror {
    settings: v1::MirrorSettings,
    replace: bool,
    recopy: bool,
}

impl NewMirror {
    /// Copies the topics whose whole names match this regular expression, with all groups' offsets in them.
    /// It also copies the schema registry, if the source's file names one.
    pub fn new(topics: impl Into<String>) -> Self {
        let settings =
            v1::MirrorSettings { topics: topics.into(), groups: ".*".into(), ..Default::default() };
        Self { settings, replace: false, recopy: false }
    }

    /// Leaves out the topics whose whole names match this regular expression.
    pub fn exclude(mut self, pattern: impl Into<String>) -> Self {
        self.settings.excluded_topics = pattern.into();
        self
    }

    /// Makes the topics that were promoted here read-only, so that they can be copies again. Save what you
    /// need of those that [`MirrorPreview::existing`] refuses, and delete them.
    pub fn recopy(mut self, enabled: bool) -> Self {
        self.recopy = enabled;
        self
    }

    /// Copies only the offsets of the groups that match this regular expression. A switch needs
    /// [consent](Omission::consent) for the others.
    pub fn groups(mut self, pattern: impl Into<String>) -> Self {
        self.settings.groups = pattern.into();
        self
    }

    /// Whether to copy the schema registry. A switch needs [consent](Omission::consent) if the records may use
    /// schemas that are not copied.
    pub fn schemas(mut self, enabled: bool) -> Self {
        self.settings.schemas = Some(enabled);
        self
    }

    /// Copies the ACLs.
    pub fn acls(mut self, enabled: bool) -> Self {
        self.settings.acls = enabled;
        self
    }

    /// Copies the users, API tokens and quotas of a Tidelog source.
    pub fn users(mut self, enabled: bool) -> Self {
        self.settings.users = enabled;
        self
    }

    /// Applies the topics' own retention, instead of following the source's log start.
    pub fn own_retention(mut self, enabled: bool) -> Self {
        self.settings.own_retention = enabled;
        self
    }

    /// Replaces the settings of an existing mirror.
    pub fn replace(mut self, enabled: bool) -> Self {
        self.replace = enabled;
        self
    }
}

impl Client {
    /// The mirror whose source is described by the file `NAME.toml` on the brokers.
    #[must_use]
    pub fn mirror(&self, name: impl Into<String>) -> Mirror {
        Mirror {
            cluster: Arc::clone(self.cluster()),
            name: name.into(),
            validate_only: false,
            accepted: Vec::new(),
            rewinds_groups: true,
        }
    }

    /// Returns the status of all mirrors, sorted by name.
    ///
    /// # Errors
    /// If the caller may not describe the cluster, or no broker responds.
    pub async fn list_mirrors(&self) -> Result<Vec<MirrorStatus>, Error> {
        self.mirror("").describe().await
    }

    /// Makes a topic read-only, or writable again. Returns what that still waits for, such as an open
    /// transaction. Repeat the call until it returns `None`.
    ///
    /// # Errors
    /// If the topic does not exist or is a mirror, or the caller may not alter it.
    pub async fn set_read_only(
        &self,
        topic: &TopicName,
        read_only: bool,
    ) -> Result<Option<String>, Error> {
        let request = v1::SetTopicModeRequest {
            topics: vec![topic.to_string()],
            read_only,
            ..Default::default()
        };
        Ok(unless_empty(request!(self.cluster(), LOCAL, set_topic_mode, request)?.waiting_for))
    }
}

impl Mirror {
    /// Makes the handle's calls return their results without changing anything.
    #[must_use]
    pub fn dry_run(self, validate_only: bool) -> Self {
        Self { validate_only, ..self }
    }

    /// Makes a promotion or a failover consent to these [items](Omission::consent).
    #[must_use]
    pub fn accepting(self, items: Vec<String>) -> Self {
        Self { accepted: items, ..self }
    }

    /// Whether a failover gives the groups the offsets from when all copies were last complete, which is the
    /// default. Otherwise they skip any input whose output has not arrived.
    #[must_use]
    pub fn rewind_groups(self, enabled: bool) -> Self {
        Self { rewinds_groups: enabled, ..self }
    }

    /// Consents to [items](Omission::consent) ahead of a promotion.
    ///
    /// # Errors
    /// If the mirror does not exist, or an item is malformed.
    pub async fn accept(&self, items: Vec<String>) -> Result<(), Error> {
        let request = v1::ChangeMirrorRequest {
            name: self.name.clone(),
            items,
            accept: true,
            validate_only: self.validate_only,
            ..Default::default()
        };
        request!(self.cluster, Duration::ZERO, change_mirror, request).map(drop)
    }

    /// Checks the source, and starts copying from it.
    ///
    /// # Errors
    /// `DUPLICATE_RESOURCE` if the mirror exists with other settings, and `CONDITION_FAILED` if topics of
    /// this cluster keep it from copying any.
    pub async fn create(&self, new: NewMirror) -> Result<MirrorPreview, Error> {
        let request = v1::CreateMirrorRequest {
            name: self.name.clone(),
            settings: Some(new.settings),
            replace: new.replace,
            recopy: new.recopy,
            validate_only: self.validate_only,
        };
        MirrorPreview::from_proto(request!(self.cluster, REMOTE, create_mirror, request)?)
    }

    /// Returns the mirror's progress and problems.
    ///
    /// # Errors
    /// `RESOURCE_NOT_FOUND` if the mirror does not exist.
    pub async fn status(&self) -> Result<MirrorStatus, Error> {
        let found = self.describe().await?.into_iter().find(|mirror| mirror.name == self.name);
        found.ok_or_else(|| Error::protocol(ANY_BROKER, "it lacks the requested mirror"))
    }

    /// Stops copying. Returns the unpromoted topics.
    ///
    /// # Errors
    /// As for [`Mirror::status`].
    pub async fn pause(&self) -> Result<Vec<TopicName>, Error> {
        self.change(MirrorAction::Pause).await
    }

    /// Continues copying, and makes stopped partitions try again. Returns the unpromoted topics.
    ///
    /// # Errors
    /// As for [`Mirror::status`].
    pub async fn resume(&self) -> Result<Vec<TopicName>, Error> {
        self.change(MirrorAction::Resume).await
    }

    /// Deletes the mirror, and leaves its copies read-only. Returns the unpromoted topics.
    ///
    /// # Errors
    /// As for [`Mirror::status`].
    pub async fn delete(&self) -> Result<Vec<TopicName>, Error> {
        self.change(MirrorAction::Delete).await
    }

    /// Compares the first records of `offsets` with the source's.
    ///
    /// # Errors
    /// If the topic does not belong to the mirror, or the source cannot be read.
    pub async fn verify(
        &self,
        partition: &TopicPartition,
        offsets: Range<Offset>,
    ) -> Result<Comparison, Error> {
        self.compare(
            partition,
            v1::VerifyMirrorRequest { offsets: Some(offsets.into()), ..Default::default() },
        )
        .await
    }

    /// Continues a comparison up to `end`. Unlike a new call of [`Mirror::verify`], it can tell whether
    /// compaction explains the records that only one cluster has.
    ///
    /// # Errors
    /// As for [`Mirror::verify`].
    pub async fn verify_next(
        &self,
        partition: &TopicPartition,
        previous: &Comparison,
        end: Offset,
    ) -> Result<Comparison, Error> {
        let offsets = Some((previous.next..end).into());
        self.compare(
            partition,
            v1::VerifyMirrorRequest {
                offsets,
                unexplained: previous.unexplained.clone(),
                ..Default::default()
            },
        )
        .await
    }

    /// Looks for records that have reached only the source since a partition's planned promotion.
    ///
    /// # Errors
    /// As for [`Mirror::verify`].
    pub async fn verify_promoted(&self, partition: &TopicPartition) -> Result<Comparison, Error> {
        self.compare(
            partition,
            v1::VerifyMirrorRequest { after_promotion: true, ..Default::default() },
        )
        .await
    }

    /// Compares everything but the records with the source. A running mirror first copies what is due.
    ///
    /// # Errors
    /// As for [`Mirror::verify`].
    pub async fn verify_state(&self, topics: &[TopicName]) -> Result<StateComparison, Error> {
        let request = v1::PromoteMirrorRequest {
            name: self.name.clone(),
            topics: topics.iter().map(TopicName::to_string).collect(),
            validate_only: true,
            compare: true,
            ..Default::default()
        };
        StateComparison::from_proto(request!(self.cluster, REMOTE, promote_mirror, request)?)
    }

    async fn compare(
        &self,
        partition: &TopicPartition,
        request: v1::VerifyMirrorRequest,
    ) -> Result<Comparison, Error> {
        let request = v1::VerifyMirrorRequest {
            name: self.name.clone(),
            topic: partition.topic.to_string(),
            partition: partition.partition.0,
            ..request
        };
        request!(self.cluster, REMOTE, verify_mirror, request).map(Comparison::from_proto)
    }

    /// Makes topics writable once their copies are complete. A Tidelog source becomes read-only.
    /// Repeat the call while [`Promotion::waiting_for`] is set.
    ///
    /// # Errors
    /// If a copy has stopped, or something cannot be copied without an operator.
    pub async fn promote(&self, topics: &[TopicName]) -> Result<Promotion, Error> {
        self.make_writable(topics, None).await
    }

    /// Makes topics writable without their source. Each partition first skips `offset_gap` offsets
    /// beyond the source's last known end. Repeat the call while [`Promotion::waiting_for`] is set.
    ///
    /// # Errors
    /// If a topic does not belong to the mirror.
    pub async fn fail_over(
        &self,
        topics: &[TopicName],
        offset_gap: u64,
    ) -> Result<Promotion, Error> {
        self.make_writable(topics, Some(offset_gap)).await
    }

    /// On a former source: turns topics into mirrors of their promoted copies. Repeat the call while
    /// [`Rejoin::waiting_for`] is set.
    ///
    /// # Errors
    /// If the other cluster has not promoted the topics.
    pub async fn rejoin(&self, topics: &[TopicName]) -> Result<Rejoin, Error> {
        let request = v1::RejoinMirrorRequest {
            name: self.name.clone(),
            topics: topics.iter().map(TopicName::to_string).collect(),
            validate_only: self.validate_only,
        };
        Rejoin::from_proto(request!(self.cluster, REMOTE, rejoin_mirror, request)?)
    }

    async fn describe(&self) -> Result<Vec<MirrorStatus>, Error> {
        let request = v1::DescribeMirrorsRequest { name: self.name.clone() };
        request!(self.cluster, Duration::ZERO, describe_mirrors, request)?
            .mirrors
            .into_iter()
            .map(MirrorStatus::from_proto)
            .collect()
    }

    async fn change(&self, action: MirrorAction) -> Result<Vec<TopicName>, Error> {
        let request = v1::ChangeMirrorRequest {
            name: self.name.clone(),
            action: action.into(),
            validate_only: self.validate_only,
            ..Default::default()
        };
        request!(self.cluster, Duration::ZERO, change_mirror, request)?
            .topics
            .iter()
            .map(|name| topic_name(name))
            .collect()
    }

    async fn make_writable(
        &self,
        topics: &[TopicName],
        failover_gap: Option<u64>,
    ) -> Result<Promotion, Error> {
        let request = v1::PromoteMirrorRequest {
            name: self.name.clone(),
            topics: topics.iter().map(TopicName::to_string).collect(),
            failover_gap,
            validate_only: self.validate_only,
            accept: self.accepted.clone(),
            rewind_groups: failover_gap.map(|_| self.rewinds_groups),
            compare: false,
        };
        Promotion::from_proto(request!(
            self.cluster,
            failover_gap.map_or(REMOTE, |_| LOCAL),
            promote_mirror,
            request
        )?)
    }
}

pub(crate) fn unless_empty(text: String) -> Option<String> {
    (!text.is_empty()).then_some(text)
}

pub(crate) fn topic_name(name: &str) -> Result<TopicName, Error> {
    TopicName::new(name).map_err(|err| Error::protocol(ANY_BROKER, err.to_string()))
}
