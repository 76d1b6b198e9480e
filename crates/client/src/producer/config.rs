//! The producer's settings, their defaults, and the builder.

use std::sync::Arc;
use std::time::Duration;

use tidelog_types::TransactionalId;
use tidelog_types::batch::Codec;

use super::{Core, Partitioner, Producer, TransactionalProducer, new_identity};
use crate::Error;
use crate::cluster::Cluster;
use crate::monitor::EventKind;
use crate::settings::{FOREVER, invalid, millis, size};

/// The most batches in flight per partition. To detect duplicates, a partition's leader remembers
/// only this many recent batches of each producer.
const IN_FLIGHT_MAX: usize = 5;
/// The upper bound of `batch.size`.
const BATCH_BYTES_MAX: usize = 1 << 20;

/// The compression codec for batches.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Compression {
    /// No compression.
    #[default]
    None,
    /// LZ4: fast, and a good choice for most workloads.
    Lz4,
    /// Zstandard: compresses better than LZ4, but is slower.
    Zstd,
    /// Gzip: slow. The cluster must be at feature level 6 or higher (see `tidelog cluster info`).
    Gzip,
    /// Snappy: about as fast as LZ4. The cluster must be at feature level 6 or higher (see `tidelog
    /// cluster info`).
    Snappy,
}

impl Compression {
    pub(crate) const fn of(codec: Codec) -> Self {
        match codec {
            Codec::None => Self::None,
            Codec::Lz4 => Self::Lz4,
            Codec::Zstd => Self::Zstd,
            Codec::Gzip => Self::Gzip,
            Codec::Snappy => Self::Snappy,
        }
    }
}

#[derive(Clone, Debug)]
pub(super) struct Config {
    pub(super) linger: Duration,
    pub(super) batch_bytes: usize,
    pub(super) record_bytes_max: usize,
    pub(super) buffer_bytes: usize,
    pub(super) buffer_timeout: Duration,
    pub(super) delivery_timeout: Duration,
    pub(super) request_timeout: Duration,
    /// Zero selects the broker's default.
    pub(super) transaction_timeout: Duration,
    pub(super) in_flight_max: usize,
    pub(super) compression: Compression,
    /// `None` follows each topic's `key.hash`.
    pub(super) partitioner: Option<Arc<dyn Partitioner>>,
    pub(super) returns_records: bool,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            linger: Duration::from_millis(5),
            batch_bytes: 256 << 10,
            record_bytes_max: 1 << 20,
            buffer_bytes: 32 << 20,
            buffer_timeout: Duration::from_secs(60),
            delivery_timeout: Duration::from_secs(120),
            request_timeout: Duration::from_secs(30),
            transaction_timeout: Duration::ZERO,
            in_flight_max: IN_FLIGHT_MAX,
            compression: Compression::None,
            partitioner: None,
            returns_records: false,
        }
    }
}

impl Config {
    pub(super) fn codec(&self) -> Codec {
        match self.compression {
            Compression::None => Codec::None,
            Compression::Lz4 => Codec::Lz4,
            Compression::Zstd => Codec::Zstd,
            Compression::Gzip => Codec::Gzip,
            Compression::Snappy => Codec::Snappy,
        }
    }

    fn check(&self) -> Result<(), Error> {
        let out_of = |key: &str, value: usize, bounds: String| {
            Err(invalid(key, &value.to_string(), format!("must be between {bounds}")))
        };
        if !(1..=BATCH_BYTES_MAX).contains(&self.batch_bytes) {
            return out_of("batch.size", self.batch_bytes, format!("1 and {BATCH_BYTES_MAX}"));
        }
        if !(1..=IN_FLIGHT_MAX).contains(&self.in_flight_max) {
            let key = "max.in.flight.requests.per.connection";
            return out_of(key, self.in_flight_max, format!("1 and {IN_FLIGHT_MAX}"));
        }
        if self.buffer_bytes < self.record_bytes_max || self.buffer_bytes > (1 << 30) {
            let bounds = format!("max.request.size ({}) and {}", self.record_bytes_max, 1 << 30);
            return out_of("buffer.memory", self.buffer_bytes, bounds);
        }
        if self.delivery_timeout <= self.linger {
            let value = self.delivery_timeout.as_millis().to_string();
            return Err(invalid("delivery.timeout.ms", &value, "must be greater than linger.ms"));
        }
        let compiled = match self.compression {
            Compression::None => true,
            Compression::Lz4 => cfg!(feature = "lz4"),
            Compression::Zstd => cfg!(feature = "zstd"),
            Compression::Gzip => cfg!(feature = "gzip"),
            Compression::Snappy => cfg!(feature = "snappy"),
        };
        if !compiled {
            let reason = "this codec is not compiled in: enable its Cargo feature";
            return Err(invalid("compression.type", self.codec().name(), reason));
        }
        Ok(())
    }
}

/// Configures and starts a [`Producer`].
#[derive(Debug)]
#[must_use]
pub struct ProducerBuilder {
    cluster: Arc<Cluster>,
    config: Config,
    setting_error: Option<Error>,
}

impl ProducerBuilder {
    pub(crate) fn new(cluster: Arc<Cluster>) -> Self {
        Self { cluster, config: Config::default(), setting_error: None }
    }

    /// Sets how long a batch waits for more records before it is sent. The default is 5 ms. A
    /// longer time trades latency for larger batches and higher throughput.
    ///
    /// Batches of several partitions are sent together, so a batch may leave sooner. While more
    /// than an eighth of the buffer is in use, a batch that is not full also waits for the earlier
    /// batches of its partition. Above half of the buffer, many partitions also take turns.
    pub fn linger(mut self, linger: Duration) -> Self {
        self.config.linger = linger.min(FOREVER);
        self
    }

    /// Sets the size at which a batch is full, in bytes before compression. The default is 256 KiB
    /// and the maximum is 1 MiB. Larger batches trade latency for throughput. A topic's
    /// `max.message.bytes` applies if it is smaller.
    pub fn batch_bytes(mut self, bytes: usize) -> Self {
        self.config.batch_bytes = bytes;
        self
    }

    /// Sets the size limit of a record. The default is 1 MiB. The broker still rejects records that
    /// exceed the topic's `max.message.bytes`.
    pub fn record_bytes_max(mut self, bytes: usize) -> Self {
        self.config.record_bytes_max = bytes;
        self
    }

    /// Sets how many bytes of unacknowledged records the producer buffers. The default is 32 MiB.
    /// When the buffer is full, [`Producer::enqueue`] waits. A larger buffer uses more memory while
    /// brokers are slow.
    pub fn buffer_bytes(mut self, bytes: usize) -> Self {
        self.config.buffer_bytes = bytes;
        self
    }

    /// Sets how long [`Producer::enqueue`] waits for free space in the buffer. The default is 60 s.
    pub fn buffer_timeout(mut self, within: Duration) -> Self {
        self.config.buffer_timeout = within.min(FOREVER);
        self
    }

    /// Sets the time limit from enqueueing a record to its acknowledgement, including retries. The
    /// default is 120 s. Keep it long enough to cover a leader election.
    ///
    /// One case fails sooner. If the producer does not know whether its first batch to a partition
    /// was written, it stops retrying that batch after 9 min. By then, the leader may have
    /// forgotten the producer, and so could not detect a duplicate.
    pub fn delivery_timeout(mut self, within: Duration) -> Self {
        self.config.delivery_timeout = within.min(FOREVER);
        self
    }

    /// Sets how long a broker tries to replicate a batch before it reports a timeout. The default
    /// is 30 s.
    pub fn request_timeout(mut self, within: Duration) -> Self {
        self.config.request_timeout = within.min(FOREVER);
        self
    }

    /// Sets how long a transaction may stay open before the coordinator aborts it. The default is
    /// 60 s. If the producer disappears, read-committed consumers wait that long, unless another
    /// producer takes over its transactional id.
    pub fn transaction_timeout(mut self, within: Duration) -> Self {
        self.config.transaction_timeout = within.max(Duration::from_millis(1));
        self
    }

    /// Sets the number of batches in flight per partition, from 1 to 5. The default is 5. Ordering
    /// is guaranteed with any value.
    pub fn in_flight_max(mut self, batches: usize) -> Self {
        self.config.in_flight_max = batches;
        self
    }

    /// Sets the compression codec. By default, batches are not compressed.
    pub fn compression(mut self, compression: Compression) -> Self {
        self.config.compression = compression;
        self
    }

    /// Sets the partitioner for records that have a key. By default, the producer follows the topic's
    /// `key.hash`, and otherwise uses [`Murmur2`](crate::Murmur2).
    pub fn partitioner(mut self, partitioner: impl Partitioner) -> Self {
        self.config.partitioner = Some(Arc::new(partitioner));
        self
    }

    /// Makes the error of a [`Delivery`](super::Delivery) include its record, see
    /// [`ProduceError::record`](super::ProduceError::record). Each delivery then keeps its record in
    /// memory, which `buffer_bytes` does not count.
    pub fn return_failed_records(mut self, returns: bool) -> Self {
        self.config.returns_records = returns;
        self
    }

    /// Sets an option by its Kafka name: `linger.ms`, `batch.size`, `max.request.size`,
    /// `buffer.memory`, `max.block.ms`, `delivery.timeout.ms`, `request.timeout.ms`, `transaction.timeout.ms`,
    /// `max.in.flight.requests.per.connection` or `compression.type`. It also accepts `acks=all`
    /// and `enable.idempotence=true`, which are always in effect. [`ProducerBuilder::build`]
    /// reports an unknown key or an invalid value.
    pub fn set(mut self, key: &str, value: &str) -> Self {
        if let Err(error) = self.try_set(key, value) {
            self.setting_error.get_or_insert(error);
        }
        self
    }

    fn try_set(&mut self, key: &str, value: &str) -> Result<(), Error> {
        let config = &mut self.config;
        match (key, value) {
            ("linger.ms", _) => config.linger = millis(key, value)?,
            ("batch.size", _) => config.batch_bytes = size(key, value)?,
            ("max.request.size", _) => config.record_bytes_max = size(key, value)?,
            ("buffer.memory", _) => config.buffer_bytes = size(key, value)?,
            ("max.block.ms", _) => config.buffer_timeout = millis(key, value)?,
            ("delivery.timeout.ms", _) => config.delivery_timeout = millis(key, value)?,
            ("request.timeout.ms", _) => config.request_timeout = millis(key, value)?,
            ("transaction.timeout.ms", _) => config.transaction_timeout = millis(key, value)?,
            ("transactional.id", _) => {
                return Err(invalid(key, value, "must be passed to build_transactional"));
            }
            ("max.in.flight.requests.per.connection", _) => {
                config.in_flight_max = size(key, value)?;
            }
            ("compression.type", "none") => config.compression = Compression::None,
            ("compression.type", "lz4") => config.compression = Compression::Lz4,
            ("compression.type", "zstd") => config.compression = Compression::Zstd,
            ("compression.type", "gzip") => config.compression = Compression::Gzip,
            ("compression.type", "snappy") => config.compression = Compression::Snappy,
            ("compression.type", _) => {
                return Err(invalid(key, value, "must be none, gzip, snappy, lz4 or zstd"));
            }
            ("acks", "all" | "-1") | ("enable.idempotence", "true") => {}
            ("acks", _) => {
                return Err(invalid(key, value, "must be all: writes always wait for a quorum"));
            }
            ("enable.idempotence", _) => return Err(invalid(key, value, "must be true")),
            _ => return Err(invalid(key, value, "is not a producer setting")),
        }
        Ok(())
    }

    /// Validates the settings, and obtains a producer id from the cluster for idempotent writes.
    ///
    /// This method is cancel safe: at worst, a producer id goes unused.
    ///
    /// # Errors
    /// If a setting is invalid, or no broker returns a producer id within the client's request
    /// timeout.
    pub async fn build(self) -> Result<Producer, Error> {
        self.check()?;
        let identity = new_identity(&self.cluster).await?;
        let reporter = self.cluster.reporter().component("producer");
        if !self.config.transaction_timeout.is_zero() {
            reporter.report(
                EventKind::SettingIgnored,
                "transaction.timeout.ms needs build_transactional",
            );
        }
        Ok(Producer::new(Core::start(self.cluster, self.config, identity, None, reporter)))
    }

    /// Validates the settings, and starts a producer that takes over `transactional_id`. This fences
    /// the id's previous producer, and waits until that producer's last transaction has ended.
    ///
    /// This method is cancel safe, but the previous producer may be fenced anyway.
    ///
    /// # Errors
    /// If a setting or the id is invalid, the cluster is below feature level 11, or the id's
    /// coordinator does not respond within the client's request timeout.
    pub async fn build_transactional(
        self,
        transactional_id: &str,
    ) -> Result<TransactionalProducer, Error> {
        self.check()?;
        let id = TransactionalId::new(transactional_id);
        let id =
            id.map_err(|error| invalid("transactional.id", transactional_id, error.to_string()))?;
        TransactionalProducer::start(self.cluster, self.config, id).await
    }

    fn check(&self) -> Result<(), Error> {
        self.setting_error.clone().map_or_else(|| self.config.check(), Err)
    }
}
