//! `limits.client_bytes`: the memory that all client connections share.
//!
//! Each connection, call and buffer is charged what it holds, instead of the most that it could.
//! Two pools keep that free of deadlocks:
//!
//! - Memory that is *held* for as long as a client decides is refused when there is none.
//! - While that pool is low, a *frame* that is arriving waits its turn for a second one. Finishing the
//!   frame needs no more.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::memory::FETCH_COPIES;
use crate::{Account, Budget, Endpoint, Error, Limit, LimitLog, Reservation};

/// The tasks and the smallest buffers of a connection.
pub const CONNECTION_BYTES: usize = 32 << 10;

/// The same for AMQP and HTTP/1.1, whose read buffers don't shrink.
pub const BUFFERED_CONNECTION_BYTES: usize = 160 << 10;

/// The task and the state of a call or stream, without its headers.
pub const CALL_BYTES: usize = 14 << 10;

/// How far administration may exceed the limit. It is part of the broker's own memory.
const RESERVE_BYTES: usize = 8 << 20;

/// Arriving frames get `1 / FRAMES_DIVISOR` of the memory.
const FRAMES_DIVISOR: usize = 16;

/// The memory is low once less than `1 / LOW_DIVISOR` of it is free.
const LOW_DIVISOR: usize = 6;

/// New connections also leave `1 / RUNNING_DIVISOR` above the low mark to the running ones.
const RUNNING_DIVISOR: usize = 16;

/// The memory of one broker's clients. Each connection has a handle that charges its own account.
#[derive(Debug)]
pub struct ClientMemory {
    held: Arc<Budget>,
    frames: Arc<Semaphore>,
    /// Every consumer may read one batch beyond this budget. The excess counts as held.
    fetched: Arc<Budget>,
    /// Kafka's fetch sessions, whose excess counts as held too.
    pub(crate) sessions: Arc<Budget>,
    limits: Arc<LimitLog>,
    account: Arc<Account>,
}

/// The memory of a frame that is arriving.
#[derive(Debug)]
pub struct FrameMemory {
    _held: Option<Reservation>,
    _turn: Option<OwnedSemaphorePermit>,
}

impl FrameMemory {
    /// Releases the memory of a frame that now has its own reservation, but keeps its turn.
    #[must_use]
    pub fn into_turn(self) -> Self {
        Self { _held: None, ..self }
    }
}

impl ClientMemory {
    /// Divides `bytes` between the pools.
    #[must_use]
    pub fn new(bytes: usize, fetched: Arc<Budget>, limits: Arc<LimitLog>) -> Arc<Self> {
        let frames = bytes / FRAMES_DIVISOR;
        Arc::new(Self {
            held: Budget::new(bytes - frames),
            frames: Arc::new(Semaphore::new(frames)),
            sessions: Budget::new(fetched.limit()),
            fetched,
            limits,
            account: Account::of_broker(),
        })
    }

    /// A handle with a new account.
    #[must_use]
    pub fn for_connection(&self) -> Arc<Self> {
        Arc::new(Self {
            held: Arc::clone(&self.held),
            frames: Arc::clone(&self.frames),
            fetched: Arc::clone(&self.fetched),
            sessions: Arc::clone(&self.sessions),
            limits: Arc::clone(&self.limits),
            account: self.account.sibling(),
        })
    }

    /// The account that this handle charges.
    #[must_use]
    pub const fn account(&self) -> &Arc<Account> {
        &self.account
    }

    /// What an idle connection costs.
    #[must_use]
    pub const fn connection_bytes(endpoint: Endpoint, has_tls: bool) -> usize {
        let own = match endpoint {
            Endpoint::Client | Endpoint::Kafka => CONNECTION_BYTES,
            Endpoint::Internal | Endpoint::Http => 0,
            _ => BUFFERED_CONNECTION_BYTES,
        };
        if has_tls { own + tidelog_tls::CONNECTION_BYTES } else { own }
    }

    /// What an idle call or stream costs.
    #[must_use]
    pub const fn call_bytes(header_bytes: usize) -> usize {
        CALL_BYTES + header_bytes
    }

    /// Reserves `bytes`.
    ///
    /// # Errors
    /// If the memory is used up.
    pub fn hold(&self, bytes: usize) -> Result<Reservation, Error> {
        let mut memory = self.empty();
        self.resize(&mut memory, bytes)?;
        Ok(memory)
    }

    /// Like [`Self::hold`], for a new connection.
    ///
    /// # Errors
    /// Well before the memory is low, so that the running connections keep their room.
    pub fn hold_connection(&self, bytes: usize) -> Result<Reservation, Error> {
        let max = self.held.limit();
        self.leave_free(bytes, max / LOW_DIVISOR + max / RUNNING_DIVISOR)?;
        self.hold_stream(bytes)
    }

    /// Like [`Self::hold`], for a new stream.
    ///
    /// # Errors
    /// Also if the client is restrained, and would leave the others too little.
    pub fn hold_stream(&self, bytes: usize) -> Result<Reservation, Error> {
        self.leave_free(bytes, self.headroom())?;
        self.hold(bytes)
    }

    /// Like [`Self::hold`], but administration may also use a reserve.
    ///
    /// # Errors
    /// If the memory is used up.
    pub fn hold_for(&self, bytes: usize, is_administration: bool) -> Result<Reservation, Error> {
        if is_administration && self.held.used() + bytes <= self.held.limit() + RESERVE_BYTES {
            Ok(self.hold_anyway(bytes))
        } else {
            self.hold(bytes)
        }
    }

    /// Reserves `bytes` even beyond the limit, for work that another limit keeps small.
    #[must_use]
    pub fn hold_anyway(&self, bytes: usize) -> Reservation {
        let mut memory = self.empty();
        memory.resize(bytes);
        memory
    }

    /// Changes the size of a reservation from [`Self::hold`].
    ///
    /// # Errors
    /// If it must grow and the memory is used up.
    pub fn resize(&self, memory: &mut Reservation, bytes: usize) -> Result<(), Error> {
        memory.shrink_to(bytes);
        let more = bytes - memory.bytes();
        // A restraint applies only to new connections and streams, so that the client's others go on.
        if more == 0 || (more <= self.free() && memory.grow_to(more, self.held.limit())) {
            Ok(())
        } else {
            Err(self.refuse())
        }
    }

    /// The most memory that fetch sessions could take before [`Self::is_low`] stops them.
    pub(crate) fn session_bytes_max(&self) -> usize {
        self.sessions.limit() + self.held.limit() - self.held.limit() / LOW_DIVISOR
    }

    /// Whether buffers that can wait must stop growing, so that new connections and calls still fit.
    #[must_use]
    pub fn is_low(&self) -> bool {
        self.free() < self.held.limit() / LOW_DIVISOR
    }

    /// Like [`Self::is_low`], for a caller that then waits. Another client may have to make room, and a
    /// restrained one waits earlier.
    pub fn must_wait(&self) -> bool {
        let is_low = self.is_low() || self.free() < self.headroom();
        if is_low {
            self.note_lack();
        }
        is_low
    }

    /// Waits for the memory of a frame of at most [`FRAME_BYTES_MAX`](super::FRAME_BYTES_MAX).
    pub fn frame(&self, bytes: u32) -> impl Future<Output = FrameMemory> + Send + use<> {
        let mut held = self.empty();
        let has_room = !self.must_wait() && held.grow_to(bytes as usize, self.held.limit());
        let held = has_room.then_some(held);
        if held.is_none() && self.frames.available_permits() < bytes as usize {
            self.limits.report(Limit::ClientBytes, None);
        }
        let turn = Arc::clone(&self.frames).acquire_many_owned(bytes);
        async {
            let _turn = if held.is_some() {
                None
            } else {
                Some(turn.await.expect("the semaphore is never closed"))
            };
            FrameMemory { _held: held, _turn }
        }
    }

    /// The bytes that are held.
    #[must_use]
    pub fn used(&self) -> usize {
        self.held.used() + FETCH_COPIES as usize * self.fetched.excess() + self.sessions.excess()
    }

    /// Where the broker reports its limits.
    #[must_use]
    pub fn limits(&self) -> &LimitLog {
        &self.limits
    }

    fn empty(&self) -> Reservation {
        self.held.empty().charged_to(&self.account, Limit::ClientBytes)
    }

    /// What this connection must leave to other clients.
    fn headroom(&self) -> usize {
        let max = self.held.limit();
        max - self.account.ceiling(Limit::ClientBytes, max)
    }

    fn leave_free(&self, bytes: usize, kept: usize) -> Result<(), Error> {
        if self.free() >= bytes + kept { Ok(()) } else { Err(self.refuse()) }
    }

    fn refuse(&self) -> Error {
        self.note_lack();
        self.limits.refuse(Limit::ClientBytes)
    }

    /// Asks for a quarter of the memory, which is enough for new connections.
    fn note_lack(&self) {
        self.account.lacks(Limit::ClientBytes, (self.held.limit() / 4).saturating_sub(self.free()));
    }

    fn free(&self) -> usize {
        self.held.limit().saturating_sub(self.used())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Config;
    use crate::limits::memory::default_client_bytes;

    #[test]
    fn the_default_memory_holds_the_default_connections_and_fetch_streams() {
        let config = Config::default();
        let memory = ClientMemory::new(
            default_client_bytes(&config) as usize,
            Budget::new(0),
            Arc::default(),
        );
        let _connections =
            memory.hold(config.limits.connections as usize * CONNECTION_BYTES).unwrap();
        let _streams = memory
            .hold(config.limits.fetch_streams as usize * ClientMemory::call_bytes(200))
            .unwrap();
        assert!(!memory.is_low());
    }

    #[test]
    fn fetches_beyond_their_own_budget_count_as_held() {
        let fetched = Budget::new(100);
        let memory = ClientMemory::new(800, Arc::clone(&fetched), Arc::default());
        let mut responses = fetched.empty();
        responses.resize(400);
        assert!(memory.hold(150).is_ok());
        assert!(memory.hold(151).unwrap_err().message.contains("limits.client_bytes"));
    }
}
