//! One connection to a source's broker, with one Kafka request in flight at a time.

mod sasl;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use bytes::{BufMut, Bytes, BytesMut};
use futures_util::FutureExt;
use tidelog_core::features::Internals;
use tidelog_core::limits::{MIRROR_RESPONSE_BYTES_MAX, MIRROR_RESPONSE_ELEMENTS_MAX};
use tidelog_core::{Core, Error};
use tidelog_kafka_wire::messages::{ApiVersionsRequest, MetadataRequest};
use tidelog_kafka_wire::{
    ApiKey, Call, DecodeError, Frame, decode_response_within, encode_request,
};
use tidelog_raft::{BoxedIo, Connector};
use tidelog_types::ErrorCode;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout};

use super::{Source, check, failed};
use crate::MirrorRuntime;

const CLIENT_ID: &str = "tidelog-mirror";
/// How long a source may send nothing while a response is due.
const SILENCE_MAX: Duration = Duration::from_secs(10);
/// How long a whole exchange may take, on a slow network.
const EXCHANGE_TIMEOUT: Duration = Duration::from_secs(120);
/// A connection is not reused after this time, because a firewall may have dropped it.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// A response up to this size takes no memory permits. A task that holds a fetch response can
/// therefore always ask for offsets.
const SMALL_RESPONSE_BYTES: usize = 1 << 20;

/// A connection that is ready for requests. Drop it after an error.
pub(crate) struct Connection {
    address: String,
    io: BoxedIo,
    /// The highest version of each API that both sides know.
    versions: BTreeMap<ApiKey, i16>,
    /// The cluster of the broker, once it is known.
    pub(super) cluster_id: Option<String>,
    correlation_id: i32,
    memory: Arc<Semaphore>,
    used_at: Instant,
    /// When the source is about to end the SASL session (KIP-368).
    expires_at: Option<Instant>,
    /// The likely cause if the source closes the connection now.
    advice: &'static str,
}

impl Connection {
    pub(super) async fn open(core: &Core, source: &Source, address: &str) -> Result<Self, Error> {
        let io = source.dialer.connect(address.to_owned()).await;
        let mut connection = Self {
            io: io.map_err(|err| failed(format!("cannot connect to {address}: {err}")))?,
            address: address.to_owned(),
            versions: BTreeMap::new(),
            cluster_id: None,
            correlation_id: 0,
            memory: Arc::clone(&core.runtime::<MirrorRuntime>().memory),
            used_at: Instant::now(),
            expires_at: None,
            advice: match source.file.tls {
                Some(_) => "; check that it is a Kafka listener, and whether it needs tls.cert",
                None => "; check that it is a Kafka listener, and whether it needs a [tls] section",
            },
        };
        connection.negotiate().await?;
        match &source.file.sasl {
            Some(settings) => {
                let lifetime =
                    sasl::log_in(core, &mut connection, settings, source.token.as_ref()).await?;
                connection.expires_at =
                    lifetime.and_then(|lifetime| Instant::now().checked_add(lifetime / 4 * 3));
            }
            None => connection.advice = "; check whether it needs a [sasl] section",
        }
        Ok(connection)
    }

    pub(crate) fn address(&self) -> &str {
        &self.address
    }

    /// Returns the broker's cluster. This uses `Metadata`, because most sources lack version 5 of
    /// `ApiVersions`.
    pub(super) async fn cluster_id(&mut self) -> Result<&str, Error> {
        if self.cluster_id.is_none() {
            let request = MetadataRequest { topics: Some(Vec::new()), ..Default::default() };
            let response = self.call(&request).await?;
            check(response.error_code, "describe its cluster")?;
            self.cluster_id = Some(super::one_line(response.cluster_id.unwrap_or_default()));
        }
        Ok(self.cluster_id.as_deref().unwrap_or_default())
    }

    /// Returns the connection unless it is old, or the source has closed it.
    pub(crate) fn into_reusable(mut self) -> Option<Self> {
        let is_reusable = self.used_at.elapsed() < IDLE_TIMEOUT
            && self.expires_at.is_none_or(|expiry| Instant::now() < expiry)
            && self.io.read_u8().now_or_never().is_none();
        is_reusable.then_some(self)
    }

    /// The version in which requests of `api` are sent.
    pub(crate) fn version(&self, api: ApiKey) -> Result<i16, Error> {
        // Older versions create missing topics, lack the log start, cannot list all offsets, or
        // don't say where a config was set and whether an ACL is prefixed.
        let oldest = match api {
            ApiKey::Metadata => 4,
            ApiKey::Fetch => 5,
            ApiKey::OffsetFetch => 2,
            ApiKey::SaslHandshake | ApiKey::DescribeAcls | ApiKey::DescribeConfigs => 1,
            _ => *api.versions().start(),
        };
        let version = self.versions.get(&api).copied().filter(|version| *version >= oldest);
        version.ok_or_else(|| {
            failed(format!("{} has no version of {api} that a mirror can use", self.address))
        })
    }

    pub(crate) async fn call<C: Call>(&mut self, request: &C) -> Result<C::Response, Error> {
        let version = self.version(C::API)?;
        Ok(self.call_in(version, request).await?.0)
    }

    /// Also returns the response's share of the memory. Fails with `MESSAGE_TOO_LARGE` if the
    /// response exceeds the limit.
    pub(super) async fn call_in<C: Call>(
        &mut self,
        version: i16,
        request: &C,
    ) -> Result<(C::Response, OwnedSemaphorePermit), Error> {
        self.correlation_id = self.correlation_id.wrapping_add(1);
        let frame = encode_request(self.correlation_id, version, CLIENT_ID, request);
        let (frame, memory) = self.exchange(frame).boxed().await?;
        let problem = match decode_response_within(version, frame, MIRROR_RESPONSE_ELEMENTS_MAX) {
            Ok((id, response)) if id == self.correlation_id => {
                self.advice = "";
                return Ok((response, memory));
            }
            Ok(_) => "it belongs to another request".to_owned(),
            Err(DecodeError::TooManyElements) => {
                format!("it has more than {MIRROR_RESPONSE_ELEMENTS_MAX} array elements")
            }
            Err(err) => err.to_string(),
        };
        Err(failed(format!(
            "{} sent a malformed {} response: {problem}{}",
            self.address,
            C::API,
            self.advice
        )))
    }

    async fn negotiate(&mut self) -> Result<(), Error> {
        let response = self.call_in(0, &ApiVersionsRequest::default()).await;
        // Another protocol's first bytes look like the size of a huge response.
        let (response, _) = response.map_err(|error| failed(error.message))?;
        check(response.error_code, "list its API versions")?;
        for offered in response.api_keys {
            let Some(api) = ApiKey::from_number(offered.api_key) else { continue };
            let version = offered.max_version.min(*api.versions().end());
            self.versions.extend((version >= offered.min_version).then_some((api, version)));
        }
        Ok(())
    }

    async fn exchange(&mut self, request: Frame) -> Result<(Bytes, OwnedSemaphorePermit), Error> {
        let exchanged = timeout(EXCHANGE_TIMEOUT, self.write_and_read(request)).await;
        self.used_at = Instant::now();
        let Self { address, advice, .. } = &self;
        exchanged.unwrap_or_else(|elapsed| Err(elapsed.into())).map_err(|err| match err.kind() {
            io::ErrorKind::FileTooLarge => {
                let message = format!(
                    "{address} announced a response above {} MiB{advice}",
                    MIRROR_RESPONSE_BYTES_MAX >> 20
                );
                Error::new(ErrorCode::MessageTooLarge, super::one_line(message))
            }
            io::ErrorKind::UnexpectedEof => {
                failed(format!("{address} closed the connection{advice}"))
            }
            io::ErrorKind::TimedOut => failed(format!("{address} did not respond in time")),
            _ => failed(format!("the connection to {address} failed: {err}{advice}")),
        })
    }

    async fn write_and_read(
        &mut self,
        mut request: Frame,
    ) -> io::Result<(Bytes, OwnedSemaphorePermit)> {
        self.io.write_all_buf(&mut request).await?;
        self.io.flush().await?;
        let size = timeout(SILENCE_MAX, self.io.read_u32()).await?? as usize;
        if size > MIRROR_RESPONSE_BYTES_MAX {
            return Err(io::ErrorKind::FileTooLarge.into());
        }
        let permits = if size > SMALL_RESPONSE_BYTES { size as u32 } else { 0 };
        let memory =
            Arc::clone(&self.memory).acquire_many_owned(permits).await.map_err(io::Error::other)?;
        let mut frame = BytesMut::with_capacity(size).limit(size);
        while frame.has_remaining_mut() {
            if timeout(SILENCE_MAX, self.io.read_buf(&mut frame)).await?? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
        Ok((frame.into_inner().freeze(), memory))
    }
}

impl fmt::Debug for Connection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Connection").field("address", &self.address).finish_non_exhaustive()
    }
}
