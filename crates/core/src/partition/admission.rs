//! Admission of batches: checks leadership, reserves memory and validates the batch.
//!
//! A batch takes its share of the in-flight budget first, so batches that wait for validation count
//! against the broker's memory limit. Uncompressed and small batches are validated in place. Large
//! compressed ones, and those that get another codec, are validated on the compute threads, because
//! that can take longer than Raft heartbeats can wait.

use super::batch_memory::BatchMemory;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tidelog_metadata::ContentRules;
use tidelog_proto::v1::Error;
use tidelog_state::partition::{FirstSequence, RESTORE_REVISION};
use tidelog_types::batch::{self, Batch, BatchError, BatchView, Codec, Info, Invalid, Rules};
use tidelog_types::partitioner::KeyPlacement;
use tidelog_types::transaction::ProducerIdentity;
use tidelog_types::{ErrorCode, Offset, RaftGroupId, Term, Timestamp, canary, queue};
use tokio::time::{Instant, sleep, timeout_at};

use super::serving::serving_or_restoring;
use super::{AppendError, Need, Serving, decompress, decompress_large, invalid_batch, serving};
use crate::cluster::Cluster;
use crate::cluster::hosted::{BatchRules, Replica};
use crate::{Account, Core, Limit, limits};

/// The largest batch that an async worker decompresses itself, and its largest decompressed size.
/// Handing such a batch to another thread would cost more than validating it.
const INLINE_COMPRESSED_BYTES_MAX: usize = 64 << 10;
const INLINE_DECOMPRESSED_BYTES_MAX: usize = 512 << 10;

/// How many times lower those limits are for gzip, which takes longer than the other codecs.
const GZIP_SLOWNESS: usize = 4;

/// The most bytes of records that an async worker gives another codec. Compression is far slower.
const INLINE_RECOMPRESSED_BYTES_MAX: usize = 4 << 10;

/// How often a batch that another codec has enlarged asks for the missing memory.
const MEMORY_CHECK_EVERY: Duration = Duration::from_millis(20);

/// A batch that has a memory reservation on the partition's leader, but is not validated yet.
pub(crate) struct Reserved {
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) replica: Arc<Replica>,
    /// The term in which this broker led when the batch arrived.
    pub(crate) term: Term,
    pub(crate) memory: BatchMemory,
    pub(crate) deadline: Instant,
    /// The producer in the batch's header, which is not verified yet.
    pub(crate) producer: Option<ProducerIdentity>,
    /// The offset at which the batch must start, if its writer depends on that.
    pub(crate) base_offset: Option<Offset>,
    /// Where the batch's producer may start, if the partition does not know it.
    pub(crate) first_sequence: FirstSequence,
    /// What the topic requires of the contents of the records. The caller checks that.
    pub(crate) content: Option<ContentRules>,
    batch: Bytes,
    codec: Codec,
    pub(super) rules: Rules,
    pub(super) writer: Writer,
}

/// The source of a batch.
#[derive(Clone, Copy, Debug)]
pub enum Writer {
    /// A producer. A broker may have built the batch for it, or forwarded it.
    Producer {
        /// Whether a broker has built the batch.
        is_broker: bool,
        /// Whether the batch belongs to a transaction.
        is_transactional: bool,
    },
    /// Conditional appends, which alone may write to a topic with versions. They may name the offset
    /// at which the batch must start.
    Conditional(Option<Offset>),
    /// A mirror, under this revision of the write mode. The source has applied its own topic rules, and
    /// the mirror has validated the batch.
    Mirror(u64),
}

impl Reserved {
    /// Checks that this broker leads `group` and accepts a batch of this size and codec, and
    /// reserves memory for it.
    pub(crate) fn new(
        core: &Core,
        account: &Arc<Account>,
        cluster: Arc<Cluster>,
        group: RaftGroupId,
        batch: Bytes,
        writer: Writer,
        deadline: Instant,
    ) -> Result<Self, Error> {
        // A restore appends its offset gap under the topic's own revision, before the topic opens.
        let find = if matches!(writer, Writer::Mirror(_)) { serving_or_restoring } else { serving };
        let Serving { replica, term } = find(&cluster, group, Need::Leader)?;
        let mut topic_rules = replica.batch_rules();
        if !matches!(writer, Writer::Mirror(RESTORE_REVISION)) {
            check_mode(&replica, topic_rules.mode_revision)?;
        }
        let (base_offset, is_broker, is_transactional) = match writer {
            Writer::Conditional(base_offset) => {
                // Each append was checked on its own, and may delete a misplaced key.
                topic_rules.placement = None;
                (base_offset, true, false)
            }
            Writer::Mirror(_) => {
                // A mirror must store each batch as its source did, so the topic's limits don't apply.
                topic_rules.batch_bytes_max = limits::BATCH_BYTES_MAX;
                topic_rules.codec = None;
                (None, false, false)
            }
            Writer::Producer { .. } if topic_rules.is_versioned => return Err(versioned(&replica)),
            Writer::Producer { is_broker, is_transactional } => (None, is_broker, is_transactional),
        };
        if !matches!(writer, Writer::Mirror(_)) {
            check_size(core, &replica)?;
        }
        if is_transactional && !topic_rules.is_durable {
            let message = format!(
                "topic {} has durability=replicated, but transactions need fsync",
                replica.topic
            );
            return Err(Error::new(ErrorCode::InvalidRecord, message));
        }
        let mut rules = rules(core, topic_rules);
        rules.is_transactional = is_transactional;
        // Only a broker may mark a batch as its own. The mark lets a dead letter exceed the size limit.
        if is_broker && BatchView::new(&batch).is_ok_and(|view| view.is_vouched()) {
            allow_dead_letters(&mut rules);
        }
        if batch.len() > rules.batch_bytes_max {
            let (bytes, bytes_max) = (batch.len(), rules.batch_bytes_max);
            return Err(invalid_batch(BatchError::TooLarge { bytes, bytes_max }));
        }
        // Ignore a malformed header here. Validation reports it later, after it has verified the
        // checksum.
        let info = Info::read(&batch).ok();
        let codec = info.map_or(Codec::None, |info| info.codec);
        let producer =
            info.map(|info| ProducerIdentity::new(info.producer_id, info.producer_epoch));
        let memory = BatchMemory::reserve(core, account, &replica, batch.len())?;
        Ok(Self {
            cluster,
            replica,
            term,
            memory,
            deadline,
            producer,
            base_offset,
            first_sequence: FirstSequence::Zero,
            content: topic_rules.content,
            batch,
            codec,
            rules,
            writer,
        })
    }

    /// The keys that the partition accepts, if the topic has `key.hash`.
    pub(crate) const fn placement(&self) -> Option<KeyPlacement> {
        self.rules.placement
    }

    /// Validates the batch on the calling thread. Returns `None` if decompressing it would take too
    /// long for an async worker, or if it must wait for memory.
    pub(crate) fn validate_now(&self) -> Option<Result<Batch, AppendError>> {
        self.validate_inline(self.rules)
    }

    fn validate_inline(&self, mut rules: Rules) -> Option<Result<Batch, AppendError>> {
        let is_compressed = self.codec != Codec::None;
        if is_compressed {
            let slowness = if self.codec == Codec::Gzip { GZIP_SLOWNESS } else { 1 };
            if self.batch.len() > INLINE_COMPRESSED_BYTES_MAX / slowness {
                return None;
            }
            rules.decompressed_bytes_max = INLINE_DECOMPRESSED_BYTES_MAX / slowness;
        }
        if rules.other_codec(self.codec).is_some() {
            if self.batch.len() > INLINE_RECOMPRESSED_BYTES_MAX {
                return None;
            }
            rules.decompressed_bytes_max = INLINE_RECOMPRESSED_BYTES_MAX;
        }
        match batch::validate_each(self.batch.clone(), &rules, limits::RECORD_ERRORS_MAX) {
            // The batch exceeds only the lower limit of this thread, so a compute thread must decide.
            Err(Invalid { error: BatchError::TooLarge { .. }, .. }) if is_compressed => None,
            Ok(batch) if !self.memory.fit(batch.as_bytes().len()) => None,
            validated => Some(validated.map_err(AppendError::from)),
        }
    }

    /// Validates the batch. A large compressed batch is validated on another thread, and fails if
    /// that does not finish by the produce request's deadline.
    pub(crate) async fn validate(&self, core: &Core) -> Result<Batch, AppendError> {
        self.validate_by(core, self.rules).await
    }

    /// Like [`Reserved::validate`], but the caller checks the partition of each key.
    pub(crate) async fn validate_without_placement(
        &self,
        core: &Core,
    ) -> Result<Batch, AppendError> {
        let mut rules = self.rules;
        rules.placement = None;
        self.validate_by(core, rules).await
    }

    async fn validate_by(&self, core: &Core, rules: Rules) -> Result<Batch, AppendError> {
        if let Some(validated) = self.validate_inline(rules) {
            return validated;
        }
        timeout_at(self.deadline, self.validate_within_memory(core, rules)).await.unwrap_or_else(
            |_| {
                let message =
                    "the batch timed out while it waited to be decompressed and validated";
                Err(Error::new(ErrorCode::RequestTimedOut, message)
                    .with_maybe_written(false)
                    .into())
            },
        )
    }

    /// A batch that has grown waits for its memory. If it failed instead, the next one would overtake it.
    async fn validate_within_memory(
        &self,
        core: &Core,
        rules: Rules,
    ) -> Result<Batch, AppendError> {
        loop {
            let batch = self.validate_compressed(core, rules).await?;
            let bytes = batch.as_bytes().len();
            if self.memory.fit(bytes) {
                return Ok(batch);
            }
            drop(batch);
            core.limits.report(Limit::InFlightBytes, None);
            while !self.memory.fit(bytes) {
                sleep(MEMORY_CHECK_EVERY).await;
            }
        }
    }

    /// Validates a batch that is compressed, or that the topic compresses.
    async fn validate_compressed(&self, core: &Core, rules: Rules) -> Result<Batch, AppendError> {
        let batch = self.batch.clone();
        let work = move |bytes_max: usize| {
            let mut rules = rules;
            rules.decompressed_bytes_max = bytes_max.min(rules.decompressed_bytes_max);
            batch::validate_each(batch.clone(), &rules, limits::RECORD_ERRORS_MAX)
        };
        let is_too_large = |validated: &Result<_, _>| {
            matches!(validated, Err(Invalid { error: BatchError::TooLarge { .. }, .. }))
        };
        let is_large =
            self.codec == Codec::None && self.batch.len() > limits::SMALL_BATCH_BYTES_MAX;
        let validated = if is_large {
            decompress_large(core, move || work(limits::DECOMPRESSED_BYTES_MAX)).await?
        } else {
            decompress(core, work, is_too_large).await?
        };
        validated.map_err(|invalid| match invalid.error {
            // The compressed size was checked earlier, so it is the decompressed size that is too
            // large.
            BatchError::TooLarge { bytes_max, .. } => Error::new(
                ErrorCode::MessageTooLarge,
                format!(
                    "the batch decompresses to more than {bytes_max} bytes: send smaller batches"
                ),
            )
            .into(),
            _ => invalid.into(),
        })
    }
}

/// Holds back writes until the partition's log has the write mode of the metadata, which the
/// sequencer then enforces. A new mirror partition would otherwise be writable for a moment.
fn check_mode(replica: &Replica, revision: u64) -> Result<(), Error> {
    if revision == 0
        || replica.partition().is_some_and(|partition| partition.write_state().revision >= revision)
    {
        return Ok(());
    }
    let message = format!("the write mode of topic {} is changing: retry later", replica.topic);
    Err(Error::new(ErrorCode::LeaderNotAvailable, message).with_retry_after(limits::RETRY_AFTER))
}

/// Producers treat a partition at its limit like a full disk, so a retry keeps their sequence.
fn check_size(core: &Core, replica: &Replica) -> Result<(), Error> {
    let Some(bytes_max) = replica.reached_size_limit() else { return Ok(()) };
    let relief = match replica.batch_rules().needs_keys {
        true => "compaction",
        false => "retention or a trim",
    };
    let message = format!(
        "{}/{} {SIZE_LIMIT_REACHED} = {bytes_max}: writes are rejected until {relief} frees \
         space, or the limit is raised",
        replica.topic, replica.group.partition
    );
    core.limits.report(Limit::PartitionSize, Some(&message));
    Err(Error::new(ErrorCode::StorageFull, message).with_retry_after(limits::RETRY_AFTER))
}

const SIZE_LIMIT_REACHED: &str = "has reached partition.max.bytes";

/// Whether a partition is at its size limit, which can last, as opposed to a full disk.
pub fn is_at_size_limit(error: &Error) -> bool {
    error.error_code() == Ok(ErrorCode::StorageFull) && error.message.contains(SIZE_LIMIT_REACHED)
}

fn versioned(replica: &Replica) -> Error {
    let message = format!(
        "topic {} has key.versions, so producers cannot write to it: use KeyService.Append or \
         `tidelog key append`",
        replica.topic
    );
    Error::new(ErrorCode::InvalidRecord, message)
}

/// Builds the rules for validating a batch. In a compacted topic, the decompressed size is limited
/// to what compaction can handle. In other topics, it is limited to what a consumer with default
/// settings can handle.
fn rules(core: &Core, topic: BatchRules) -> Rules {
    let BatchRules { batch_bytes_max, needs_keys, .. } = topic;
    let decompressed_bytes_max = if needs_keys {
        limits::COMPACTED_DECOMPRESSED_BYTES_MAX
    } else {
        limits::DECOMPRESSED_BYTES_MAX
    };
    let mut rules = Rules::new(batch_bytes_max, decompressed_bytes_max);
    rules.needs_keys = needs_keys;
    rules.codec = topic.codec;
    rules.placement = topic.placement.filter(|_| !canary!(MisplacedKeyAccepted));
    if topic.is_for_queues {
        rules.record_bytes_max = queue::RECORD_BYTES_MAX - queue::DEAD_LETTER_HEADER_BYTES;
    }
    // Most topics have no timestamp rules, so read the clock only when one needs it.
    let now = || core.now();
    rules.log_append_time = topic.log_append_time.then(now);
    if let Some(ms) = topic.timestamp_before_max_ms {
        rules.timestamp_min = Timestamp(now().0.saturating_sub(ms));
    }
    if let Some(ms) = topic.timestamp_after_max_ms {
        rules.timestamp_max = Timestamp(now().0.saturating_add(ms));
    }
    rules
}

/// Makes room for the headers of a dead letter, in a batch that a broker has built for a queue.
fn allow_dead_letters(rules: &mut Rules) {
    let added = queue::DEAD_LETTER_HEADER_BYTES;
    rules.is_from_broker = true;
    rules.batch_bytes_max = (rules.batch_bytes_max + added).min(limits::BATCH_BYTES_MAX);
    rules.record_bytes_max = rules.record_bytes_max.saturating_add(added);
}
