//! Counts connections against their limits.
//!
//! A client beyond the limit must learn that at once, and an operator must still get in. So the broker
//! accepts every connection. If it has no slot, it closes the connection, or puts one that may be an
//! operator's in a small reserve. There a new connection replaces one that has shown itself to be
//! an application's, or else the oldest, so that refused clients cannot occupy it.
//!
//! The slots may be full because one client leaks connections. So an application's connection also goes
//! to the reserve, on *probation*. Its login then waits for a slot, or fails.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, Weak};

use tidelog_core::{
    ClientMemory, Core, Endpoint, Error, Limit, Pool, Probation, Reservation, limits,
};
use tidelog_types::sync::MutexExt;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tracing::info;

/// With a lower limit, an application's connection beyond it is closed at once.
const PROBATION_CONNECTIONS_MIN: usize = 16;

/// The slots of one listener, or of all listeners for clients.
#[derive(Debug)]
pub struct Slots {
    count: Count,
    limit: Limit,
    /// Unset while the broker waits for its id.
    memory: OnceLock<Arc<ClientMemory>>,
    reserve: Mutex<VecDeque<Weak<Slot>>>,
    reserve_max: usize,
}

#[derive(Debug)]
enum Count {
    Awaited(Arc<Semaphore>),
    Shared(Pool),
}

/// A connection's place, in the reserve or among the regular slots.
#[derive(Debug)]
pub struct Slot {
    slots: Arc<Slots>,
    bytes: usize,
    /// A client's own handle to the memory.
    memory: Option<Arc<ClientMemory>>,
    _awaited: Option<(OwnedSemaphorePermit, Option<Reservation>)>,
    /// A client's count and memory.
    regular: OnceLock<[Reservation; 2]>,
    is_application: AtomicBool,
    is_evicted: watch::Sender<bool>,
}

impl Slots {
    /// The slots of a listener whose peers [wait](Self::wait).
    pub fn new(max: usize, limit: Limit) -> Arc<Self> {
        Self::with_reserve(Count::Awaited(Arc::new(Semaphore::new(max))), limit, 0)
    }

    fn with_reserve(count: Count, limit: Limit, reserve_max: usize) -> Arc<Self> {
        let (memory, reserve) = Default::default();
        Arc::new(Self { count, limit, memory, reserve, reserve_max })
    }

    /// The slots that the clients of all protocols share.
    pub fn for_clients(config: &tidelog_core::Config) -> Arc<Self> {
        let open_files = rustix::process::getrlimit(rustix::process::Resource::Nofile).current;
        let connections = limits::connections_max(config, open_files);
        if connections < config.limits.connections as usize {
            info!(
                connections,
                open_files,
                "the limit of open files allows fewer connections than limits.connections"
            );
        }
        let spare_files = open_files.map_or(usize::MAX, |files| (files / 8) as usize);
        Self::with_reserve(
            Count::Shared(Pool::new(Limit::Connections, connections)),
            Limit::Connections,
            spare_files.min(limits::RESERVED_CONNECTIONS_MAX),
        )
    }

    /// Starts charging memory and reporting the limit. Call this before clients are accepted.
    pub fn attach(&self, core: &Core) {
        self.memory.get_or_init(|| Arc::clone(core.client_memory()));
    }

    /// Waits for a slot, for a listener whose peers reconnect by themselves. Cancel safe.
    pub async fn wait(self: &Arc<Self>, bytes: usize) -> Arc<Slot> {
        let Count::Awaited(free) = &self.count else { unreachable!("clients never wait") };
        if let Some(memory) = self.memory.get().filter(|_| free.available_permits() == 0) {
            memory.limits().report(self.limit, None);
        }
        let permit = Arc::clone(free).acquire_owned().await.expect("the semaphore is never closed");
        let memory = self.memory.get().map(|memory| memory.hold_anyway(bytes));
        Arc::new(Slot { _awaited: Some((permit, memory)), ..self.slot(bytes) })
    }

    /// Finds a place for a client. Returns `None` if the connection must be closed.
    pub(crate) fn admit(self: &Arc<Self>, endpoint: Endpoint, bytes: usize) -> Option<Arc<Slot>> {
        let memory = self.memory.get().expect("the slots of clients are attached").for_connection();
        // A slot that was freed for one client must not go to the client that has lost it. But in a burst,
        // the connections would evict each other from the reserve although there is room.
        let is_contested = [Limit::Connections, Limit::ClientBytes]
            .iter()
            .any(|limit| memory.account().is_contested(*limit))
            && self.waiting().len() < self.reserve_max;
        let slot = Arc::new(Slot { memory: Some(memory), ..self.slot(bytes) });
        if !is_contested && slot.make_regular().is_ok() {
            return Some(slot);
        }
        let is_application = !matches!(endpoint, Endpoint::Client | Endpoint::Console);
        if is_application && !is_contested && self.pool().max() < PROBATION_CONNECTIONS_MIN {
            return None;
        }
        slot.is_application.store(is_application, Ordering::Relaxed);
        let mut reserve = self.waiting();
        if reserve.len() >= self.reserve_max {
            let application = reserve.iter().position(|slot| {
                slot.upgrade().is_some_and(|slot| slot.is_application.load(Ordering::Relaxed))
            });
            // An application never displaces an operator.
            let position = application.or((!is_application).then_some(0))?;
            if let Some(oldest) = reserve.remove(position).and_then(|slot| slot.upgrade()) {
                oldest.is_evicted.send_replace(true);
            }
        }
        reserve.push_back(Arc::downgrade(&slot));
        Some(slot)
    }

    /// The connections that are still in the reserve.
    fn waiting(&self) -> MutexGuard<'_, VecDeque<Weak<Slot>>> {
        let mut reserve = self.reserve.locked();
        reserve.retain(|slot| slot.upgrade().is_some_and(|slot| slot.regular.get().is_none()));
        reserve
    }

    fn pool(&self) -> &Pool {
        let Count::Shared(pool) = &self.count else { unreachable!("only clients are refused") };
        pool
    }

    fn slot(self: &Arc<Self>, bytes: usize) -> Slot {
        Slot {
            slots: Arc::clone(self),
            bytes,
            memory: None,
            _awaited: None,
            regular: OnceLock::new(),
            is_application: AtomicBool::new(false),
            is_evicted: watch::Sender::new(false),
        }
    }
}

impl Probation for Slot {
    fn admit(&self) -> Result<(), Error> {
        self.make_regular()
    }
}

impl Slot {
    /// The memory that is charged to a client's connection.
    pub fn memory(&self) -> &Arc<ClientMemory> {
        self.memory.as_ref().expect("the slot is a client's")
    }

    /// Whether the connection is an application's, and has no regular slot yet.
    pub(crate) fn is_on_probation(&self) -> bool {
        self.is_application.load(Ordering::Relaxed) && self.regular.get().is_none()
    }

    /// Admits an application's call if the connection has a regular slot, or gets one now.
    pub fn admit_application(&self) -> Result<(), Error> {
        self.is_application.store(true, Ordering::Relaxed);
        self.make_regular()
    }

    fn make_regular(&self) -> Result<(), Error> {
        if self.regular.get().is_none() {
            let memory = self.memory();
            let counted = self.slots.pool().reserve(memory.account(), 1);
            let counted = counted.ok_or_else(|| memory.limits().refuse(self.slots.limit))?;
            // Another call on this connection may have been first.
            let _ = self.regular.set([counted, memory.hold_connection(self.bytes)?]);
        }
        Ok(())
    }

    /// Completes when the connection must close to make room in the reserve.
    pub fn evicted(&self) -> impl Future<Output = ()> + Send + use<> {
        let mut is_evicted = self.is_evicted.subscribe();
        async move {
            if is_evicted.wait_for(|is_evicted| *is_evicted).await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }
}
