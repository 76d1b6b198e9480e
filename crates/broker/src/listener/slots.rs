//! Counts connections against their limits.
//!
//! A client beyond the limit must learn that at once, and an operator must still get in. So the broker
//! accepts every connection. If it has no slot, it closes the connection, or puts one that may be an
//! operator's in a small reserve. There a new connection replaces one that has shown itself to be
//! an application's, or else the oldest, so that refused clients cannot occupy it.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock, Weak};

use tidelog_core::{ClientMemory, Core, Endpoint, Error, Limit, Reservation, limits};
use tidelog_types::sync::MutexExt;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tracing::info;

/// The slots of one listener, or of all listeners for clients.
#[derive(Debug)]
pub(crate) struct Slots {
    free: Arc<Semaphore>,
    limit: Limit,
    /// Unset while the broker waits for its id.
    memory: OnceLock<Arc<ClientMemory>>,
    reserve: Mutex<VecDeque<Weak<Slot>>>,
    reserve_max: usize,
}

/// A connection's place, in the reserve or among the regular slots.
#[derive(Debug)]
pub(crate) struct Slot {
    slots: Arc<Slots>,
    bytes: usize,
    regular: OnceLock<(OwnedSemaphorePermit, Option<Reservation>)>,
    is_application: AtomicBool,
    is_evicted: watch::Sender<bool>,
}

impl Slots {
    pub(crate) fn new(max: usize, limit: Limit) -> Arc<Self> {
        Self::with_reserve(max, limit, 0)
    }

    fn with_reserve(max: usize, limit: Limit, reserve_max: usize) -> Arc<Self> {
        Arc::new(Self {
            free: Arc::new(Semaphore::new(max)),
            limit,
            memory: OnceLock::new(),
            reserve: Mutex::default(),
            reserve_max,
        })
    }

    /// The slots that the clients of all protocols share.
    pub(crate) fn for_clients(config: &tidelog_core::Config) -> Arc<Self> {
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
            connections,
            Limit::Connections,
            spare_files.min(limits::RESERVED_CONNECTIONS_MAX),
        )
    }

    /// Starts charging memory and reporting the limit. Call this before clients are accepted.
    pub(crate) fn attach(&self, core: &Core) {
        self.memory.get_or_init(|| Arc::clone(core.client_memory()));
    }

    /// Waits for a slot, for a listener whose peers reconnect by themselves. Cancel safe.
    pub(super) async fn wait(self: &Arc<Self>, bytes: usize) -> Arc<Slot> {
        if let Some(memory) = self.memory.get().filter(|_| self.free.available_permits() == 0) {
            memory.limits().report(self.limit, None);
        }
        let permit =
            Arc::clone(&self.free).acquire_owned().await.expect("the semaphore is never closed");
        let memory = self.memory.get().map(|memory| memory.hold_anyway(bytes));
        self.slot(bytes, (permit, memory).into())
    }

    /// Finds a place for a client. Returns `None` if the connection must be closed.
    pub(super) fn admit(self: &Arc<Self>, endpoint: Endpoint, bytes: usize) -> Option<Arc<Slot>> {
        let slot = self.slot(bytes, OnceLock::new());
        if slot.make_regular().is_ok() {
            return Some(slot);
        } else if !matches!(endpoint, Endpoint::Client | Endpoint::Console) {
            return None;
        }
        let mut reserve = self.reserve.locked();
        reserve.retain(|slot| slot.upgrade().is_some_and(|slot| slot.regular.get().is_none()));
        let application = reserve.iter().position(|slot| {
            slot.upgrade().is_some_and(|slot| slot.is_application.load(Ordering::Relaxed))
        });
        if reserve.len() >= self.reserve_max
            && let Some(oldest) =
                reserve.remove(application.unwrap_or(0)).and_then(|slot| slot.upgrade())
        {
            oldest.is_evicted.send_replace(true);
        }
        reserve.push_back(Arc::downgrade(&slot));
        Some(slot)
    }

    fn slot(
        self: &Arc<Self>,
        bytes: usize,
        regular: OnceLock<(OwnedSemaphorePermit, Option<Reservation>)>,
    ) -> Arc<Slot> {
        Arc::new(Slot {
            slots: Arc::clone(self),
            bytes,
            regular,
            is_application: AtomicBool::new(false),
            is_evicted: watch::Sender::new(false),
        })
    }
}

impl Slot {
    /// Admits an application's call if the connection has a regular slot, or gets one now.
    pub(crate) fn admit_application(&self) -> Result<(), Error> {
        self.is_application.store(true, Ordering::Relaxed);
        self.make_regular()
    }

    fn make_regular(&self) -> Result<(), Error> {
        if self.regular.get().is_none() {
            let memory = self.slots.memory.get().expect("the slots of clients are attached");
            let permit = Arc::clone(&self.slots.free)
                .try_acquire_owned()
                .map_err(|_| memory.limits().refuse(self.slots.limit))?;
            // Another call on this connection may have been first.
            let _ = self.regular.set((permit, Some(memory.hold(self.bytes)?)));
        }
        Ok(())
    }

    /// Completes when the connection must close to make room in the reserve.
    pub(crate) fn evicted(&self) -> impl Future<Output = ()> + Send + use<> {
        let mut is_evicted = self.is_evicted.subscribe();
        async move {
            if is_evicted.wait_for(|is_evicted| *is_evicted).await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }
}
