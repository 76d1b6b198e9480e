//! A bounded cache of frames, in which readers share each download.
//!
//! A download reserves its memory before it starts, in the order of arrival. A frame is *pinned* until
//! a reader has finished it, or has not come back for [`PIN_TIME`]. So many readers take turns, instead
//! of evicting each other's frames before they are read. Prefetch never waits, and pins at most half
//! of the cache.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use tidelog_types::sync::MutexExt;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, timeout};

use crate::Error;

const PIN_TIME: Duration = Duration::from_secs(10);
/// How long readers get a failed download's error, from the first that got it.
const FAILURE_TIME: Duration = Duration::from_secs(1);
/// How often a download that waits for memory looks for expired pins.
const RECHECK_INTERVAL: Duration = Duration::from_millis(500);
/// The most frames. Eviction looks at all of them.
const FRAMES_MAX: u64 = 4_096;

/// An object's name, and a frame's position in it.
pub(crate) type Key = (String, u64);
pub(crate) type Download = BoxFuture<'static, Result<Bytes, Error>>;
type Outcome = watch::Sender<Option<Result<Bytes, Error>>>;

/// The cache.
///
/// Invariant: the slots reserve at most `capacity` bytes, unless a single frame is larger.
#[derive(Debug)]
pub(crate) struct Cache {
    capacity: u64,
    slots: Mutex<BTreeMap<Key, Slot>>,
    /// Held by the download that gets memory next.
    turn: tokio::sync::Semaphore,
    released: Notify,
}

#[derive(Debug)]
struct Slot {
    outcome: Outcome,
    /// 0 while the download waits for memory.
    reserved: u64,
    used_at: Instant,
    is_pinned: bool,
    /// How many blocks its reader has read in sequence before it. Taken when it starts a prefetch.
    run: Option<usize>,
}

impl Cache {
    pub(crate) fn new(capacity: u64) -> Arc<Self> {
        Arc::new(Self {
            capacity,
            slots: Mutex::default(),
            turn: tokio::sync::Semaphore::new(1),
            released: Notify::new(),
        })
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.slots.locked().values().map(|slot| slot.reserved).sum()
    }

    /// Returns a frame of `size` bytes, and pins it. For a cached frame, the first poll completes.
    pub(crate) async fn get(
        self: &Arc<Self>,
        key: &Key,
        size: u64,
        download: impl FnOnce() -> Download,
    ) -> Result<Bytes, Error> {
        let mut outcome = self.subscribe(key, size, download);
        if outcome.borrow_and_update().is_none() {
            // This fails only if the broker is stopping, which the next line reports.
            _ = outcome.changed().await;
        }
        let result = outcome
            .borrow()
            .clone()
            .unwrap_or_else(|| Err(Error::Unavailable("the download was cancelled".to_owned())));
        result.inspect_err(|_| self.unpin(key))
    }

    /// Starts a download that no reader waits for yet. Returns false if there is no room for it.
    pub(crate) fn prefetch(
        self: &Arc<Self>,
        key: Key,
        size: u64,
        run: usize,
        download: impl FnOnce() -> Download,
    ) -> bool {
        let mut slots = self.slots.locked();
        if let Some(slot) = slots.get_mut(&key) {
            slot.run = slot.run.max(Some(run));
            return true;
        }
        let size = self.charge(size);
        let now = Instant::now();
        let pinned: u64 =
            slots.values().filter(|slot| !slot.is_evictable(now)).map(|slot| slot.reserved).sum();
        if self.turn.available_permits() == 0
            || pinned + size > self.capacity / 2
            || !self.make_room(&mut slots, size)
        {
            return false;
        }
        slots.insert(key.clone(), Slot { reserved: size, run: Some(run), ..Slot::new() });
        tokio::spawn(Arc::clone(self).complete(key, download()));
        true
    }

    /// The length of the sequential read that has reached a frame. Only one caller gets it.
    pub(crate) fn take_run(&self, key: &Key) -> Option<usize> {
        self.slots.locked().get_mut(key)?.run.take()
    }

    /// Allows a frame to be evicted.
    pub(crate) fn unpin(&self, key: &Key) {
        if let Some(slot) = self.slots.locked().get_mut(key).filter(|slot| slot.is_pinned) {
            slot.is_pinned = false;
            slot.used_at = Instant::now();
            self.released.notify_one();
        }
    }

    fn subscribe(
        self: &Arc<Self>,
        key: &Key,
        size: u64,
        download: impl FnOnce() -> Download,
    ) -> watch::Receiver<Option<Result<Bytes, Error>>> {
        let mut slots = self.slots.locked();
        if let Some(slot) = slots.get_mut(key).filter(|slot| !slot.is_old_failure()) {
            if !slot.has_failed() {
                slot.is_pinned = true;
                slot.used_at = Instant::now();
            }
            return slot.outcome.subscribe();
        }
        let slot = Slot::new();
        let outcome = slot.outcome.subscribe();
        slots.insert(key.clone(), slot);
        tokio::spawn(Arc::clone(self).admit(key.clone(), self.charge(size), download()));
        outcome
    }

    async fn admit(self: Arc<Self>, key: Key, size: u64, download: Download) {
        let turn = self.turn.acquire().await;
        while !self.try_reserve(&key, size) {
            if self.drop_if_abandoned(&key) {
                return;
            }
            _ = timeout(RECHECK_INTERVAL, self.released.notified()).await;
        }
        drop(turn);
        self.complete(key, download).await;
    }

    async fn complete(self: Arc<Self>, key: Key, download: Download) {
        let result = download.await;
        let mut slots = self.slots.locked();
        let slot = slots.get_mut(&key).expect("a running download is never evicted");
        if result.is_err() {
            slot.reserved = self.charge(0);
            self.released.notify_one();
        }
        slot.used_at = Instant::now();
        slot.outcome.send_replace(Some(result));
    }

    fn try_reserve(&self, key: &Key, size: u64) -> bool {
        let mut slots = self.slots.locked();
        let has_room = self.make_room(&mut slots, size);
        slots.get_mut(key).expect("a waiting download is never evicted").reserved =
            if has_room { size } else { 0 };
        has_room
    }

    fn drop_if_abandoned(&self, key: &Key) -> bool {
        let mut slots = self.slots.locked();
        let slot = &slots[key];
        slot.outcome.is_closed()
            && slot.used_at.elapsed() >= PIN_TIME
            && slots.remove(key).is_some()
    }

    /// Evicts the least recently used frames until `size` more bytes fit.
    fn make_room(&self, slots: &mut BTreeMap<Key, Slot>, size: u64) -> bool {
        let now = Instant::now();
        let mut used: u64 = slots.values().map(|slot| slot.reserved).sum();
        while used > 0 && used + size > self.capacity {
            let evictable = slots.iter().filter(|(_, slot)| slot.is_evictable(now));
            let Some((key, slot)) = evictable.min_by_key(|(_, slot)| slot.used_at) else {
                return false;
            };
            used -= slot.reserved;
            slots.remove(&key.clone());
        }
        true
    }

    fn charge(&self, size: u64) -> u64 {
        size.max(self.capacity / FRAMES_MAX)
    }
}

impl Slot {
    fn new() -> Self {
        Self {
            outcome: Outcome::new(None),
            reserved: 0,
            used_at: Instant::now(),
            is_pinned: true,
            run: Some(0),
        }
    }

    fn has_failed(&self) -> bool {
        matches!(*self.outcome.borrow(), Some(Err(_)))
    }

    fn is_old_failure(&self) -> bool {
        self.has_failed()
            && self.used_at.elapsed() >= if self.is_pinned { PIN_TIME } else { FAILURE_TIME }
    }

    fn is_evictable(&self, now: Instant) -> bool {
        (!self.is_pinned || now >= self.used_at + PIN_TIME) && self.outcome.borrow().is_some()
    }
}
