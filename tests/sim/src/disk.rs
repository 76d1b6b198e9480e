//! A broker's simulated disk, with tracing and power failures.

use std::fmt::Display;
use std::io::{self, IoSlice};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tidelog_log::disk::{Disk, File, Measurement, Open, Route};
use tidelog_log::sim::{CrashPlan, Fault, Image, SimDisk};

use crate::invariants::copies_keep_the_reserve::COPIED;
use crate::invariants::rot_is_found::OVERWRITTEN;
use crate::trace::{Digest, Trace};

/// How long a broker may take to notice that its disk is below `storage.free_min`.
const NOTICED_WITHIN: Duration = Duration::from_millis(1_500);

/// A disk that records every operation in the trace. Clones share the same disk.
#[derive(Clone, Debug)]
pub(crate) struct TracedDisk {
    node: Arc<str>,
    disk: SimDisk,
    power: Arc<Mutex<Power>>,
    /// The number of times the machine has rebooted.
    boots: Arc<AtomicU64>,
    /// Whether a call has failed (or, for `was_full`, run out of space) since the last check.
    failed: Arc<AtomicBool>,
    was_full: Arc<AtomicBool>,
    /// The durable contents just before the disk was wiped or corrupted.
    lost: Arc<Mutex<Option<Image>>>,
    /// The positions of the flipped bits that are still on the disk.
    flipped: Arc<Mutex<Vec<(PathBuf, u64)>>>,
    /// The size of a small disk, which stays after another program has filled and freed it.
    capacity: Arc<AtomicU64>,
    /// Whether the broker learns that size.
    is_size_known: Arc<AtomicBool>,
    /// Whether the disk can create no more files and folders.
    lacks_inodes: Arc<AtomicBool>,
    /// The free bytes to which each sample resets the disk, or 0.
    pinned: Arc<AtomicU64>,
    /// For how long the disk has been below `storage.free_min`.
    low_for: Arc<Mutex<Duration>>,
    trace: Trace,
}

#[derive(Clone, Copy, Debug)]
enum Power {
    On,
    /// The power fails after this many more mutating operations.
    FailsAfter(u64),
    Off,
}

impl TracedDisk {
    /// An empty disk for `node`.
    pub(crate) fn new(node: &str, trace: Trace) -> Self {
        let power = Arc::new(Mutex::new(Power::On));
        let (node, disk, lost) = (node.into(), SimDisk::new(), Arc::default());
        let (boots, failed, was_full) = (Arc::default(), Arc::default(), Arc::default());
        let (flipped, is_size_known, pinned, low_for) = Default::default();
        let capacity = Arc::new(AtomicU64::new(u64::MAX));
        Self {
            node,
            disk,
            power,
            boots,
            failed,
            was_full,
            lost,
            flipped,
            capacity,
            is_size_known,
            lacks_inodes: Arc::default(),
            pinned,
            low_for,
            trace,
        }
    }

    /// Returns a copy of the data that would survive a power failure now.
    pub(crate) fn durable(&self) -> SimDisk {
        SimDisk::of(self.disk.with_durable(Image::clone))
    }

    /// Calls `look` with the data that would survive a power failure now.
    pub(crate) fn look_at_durable<T>(&self, look: impl FnOnce(&Image) -> T) -> T {
        self.disk.with_durable(look)
    }

    /// Whether `look` holds for the durable data, either now or before it was wiped or corrupted.
    pub(crate) fn was_durable(&self, look: impl Fn(&Image) -> bool) -> bool {
        let lost = || self.lost().as_ref().is_some_and(&look);
        self.look_at_durable(&look) || lost()
    }

    /// Simulates a crash of the process that uses the disk.
    pub(crate) fn kill(&self) {
        self.live_on();
        self.disk.kill();
    }

    /// The number of times the machine has rebooted.
    pub(crate) fn boots(&self) -> u64 {
        self.boots.load(Ordering::Relaxed)
    }

    /// Whether an injected error has occurred since the last call.
    pub(crate) fn failed(&self) -> bool {
        self.failed.swap(false, Ordering::Relaxed)
    }

    /// Whether an operation has run out of space since the last call.
    pub(crate) fn was_full(&self) -> bool {
        self.was_full.swap(false, Ordering::Relaxed)
    }

    /// Cuts the power. `plan` decides what happens to unsynced data.
    pub(crate) fn lose_power(&self, plan: CrashPlan) {
        self.live_on();
        self.boots.fetch_add(1, Ordering::Relaxed);
        self.disk.crash(plan);
    }

    /// Replaces the disk with an empty one.
    pub(crate) fn wipe(&self) {
        self.live_on();
        *self.lost() = Some(self.look_at_durable(Image::clone));
        self.disk.wipe();
    }

    /// Replaces the disk with a copy of another.
    pub(crate) fn load(&self, image: Image) {
        self.disk.load(image);
    }

    /// The contents, as a process sees them.
    pub(crate) fn image(&self) -> Image {
        self.disk.image()
    }

    /// Replaces the contents with `rest`, which lacks some of them.
    pub(crate) fn lose(&self, rest: Image) {
        *self.lost() = Some(self.image());
        self.load(rest);
    }

    /// Permanently flips the given bits.
    pub(crate) fn flip(&self, bits: &[(PathBuf, u64)]) -> io::Result<()> {
        *self.lost() = Some(self.look_at_durable(Image::clone));
        self.flipped().extend(bits.iter().map(|(path, bit)| (path.clone(), bit / 8)));
        bits.iter().try_for_each(|(path, bit)| self.disk.flip(path, *bit))
    }

    /// Schedules a power failure after `operations` more mutating operations.
    pub(crate) fn die_after(&self, operations: u64) {
        *self.power() = Power::FailsAfter(operations);
    }

    /// Whether the scheduled power failure has happened.
    pub(crate) fn died(&self) -> bool {
        matches!(*self.power(), Power::Off)
    }

    /// Restores the power and cancels any scheduled failure.
    pub(crate) fn live_on(&self) {
        *self.power() = Power::On;
    }

    /// Injects I/O errors.
    pub(crate) fn fail(&self, fault: Fault) {
        self.disk.fail(fault);
    }

    /// Makes the creation of every further file and folder fail for lack of space.
    pub(crate) fn use_up_inodes(&self) {
        self.lacks_inodes.store(true, Ordering::Relaxed);
    }

    fn take_inode(&self) -> io::Result<()> {
        match self.lacks_inodes.load(Ordering::Relaxed) {
            true => Err(io::ErrorKind::StorageFull.into()),
            false => Ok(()),
        }
    }

    /// Limits the free space to `bytes`.
    pub(crate) fn fill(&self, bytes: u64) {
        self.disk.limit((self.used() + bytes).min(self.capacity()));
    }

    /// Gives the disk a size that leaves `free` bytes, or no limit.
    pub(crate) fn resize(&self, free: Option<u64>) {
        let capacity = free.map_or(u64::MAX, |free| self.used() + free);
        self.capacity.store(capacity, Ordering::Relaxed);
        self.pinned.store(0, Ordering::Relaxed);
        self.disk.limit(capacity);
    }

    /// Gives the disk a size that the broker learns, and with it the balancer.
    pub(crate) fn set_known_size(&self, bytes: u64) {
        self.is_size_known.store(true, Ordering::Relaxed);
        self.capacity.store(bytes, Ordering::Relaxed);
        self.disk.limit(bytes);
    }

    /// Adds a little space if less than `free` bytes are left, and more if a write has not fitted.
    pub(crate) fn enlarge_if_below(&self, free: u64) {
        let left = self.disk.free_bytes(Path::new("/")).unwrap_or_default();
        if self.was_full() {
            self.resize(Some(left.max(free) * 2));
        } else if left < free {
            self.resize(Some(free + free / 8));
        }
    }

    /// The size of the disk.
    pub(crate) fn capacity(&self) -> u64 {
        self.capacity.load(Ordering::Relaxed)
    }

    /// Keeps `free` bytes free until the next [`TracedDisk::resize`].
    pub(crate) fn pin_free_space(&self, free: u64) {
        self.resize(Some(free));
        self.pinned.store(free, Ordering::Relaxed);
    }

    /// Samples the free space. `elapsed` is the time since the last sample.
    pub(crate) fn compare_free_space(&self, free_min: u64, elapsed: Duration) {
        if let free @ 1.. = self.pinned.load(Ordering::Relaxed) {
            self.pin_free_space(free);
        }
        let is_low = self.disk.free_bytes(Path::new("/")).is_ok_and(|free| free < free_min);
        let mut low_for = self.low_for();
        *low_for = if is_low { *low_for + elapsed } else { Duration::ZERO };
    }

    /// Removes all injected errors, and frees the space that [`TracedDisk::fill`] took.
    pub(crate) fn heal(&self) {
        self.disk.heal();
        self.disk.limit(self.capacity());
    }

    /// The total size of the files.
    pub(crate) fn used(&self) -> u64 {
        self.image().listing().iter().map(|(_, bytes)| *bytes as u64).sum()
    }

    fn low_for(&self) -> MutexGuard<'_, Duration> {
        self.low_for.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn lost(&self) -> MutexGuard<'_, Option<Image>> {
        self.lost.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn flipped(&self) -> MutexGuard<'_, Vec<(PathBuf, u64)>> {
        self.flipped.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Forgets the flipped bits in a range of a file, and returns whether it had any.
    fn forget_flipped(&self, path: &Path, bytes: Range<u64>) -> bool {
        self.flipped().extract_if(.., |(of, at)| of == path && bytes.contains(at)).count() > 0
    }

    fn power(&self) -> MutexGuard<'_, Power> {
        self.power.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Runs a mutating operation if the power is on.
    fn change<T>(
        &self,
        what: impl Display,
        path: &Path,
        change: impl FnOnce() -> io::Result<T>,
    ) -> io::Result<T> {
        let mut power = self.power();
        *power = match *power {
            Power::On => Power::On,
            Power::FailsAfter(0) | Power::Off => Power::Off,
            Power::FailsAfter(left) => Power::FailsAfter(left - 1),
        };
        let off = matches!(*power, Power::Off);
        drop(power);
        let outcome = if off { Err(io::Error::other("no power")) } else { change() };
        self.done(what, path, outcome)
    }

    fn done<T>(&self, what: impl Display, path: &Path, outcome: io::Result<T>) -> io::Result<T> {
        let end = outcome.as_ref().err().map_or(&"ok" as &dyn Display, |err| err);
        match &outcome {
            Err(err) if err.raw_os_error().is_some() => self.failed.store(true, Ordering::Relaxed),
            Err(err) if err.kind() == io::ErrorKind::StorageFull => {
                self.was_full.store(true, Ordering::Relaxed);
            }
            _ => {}
        }
        self.trace.operation(format_args!("disk {} {what} {} {end}", self.node, path.display()));
        outcome
    }
}

impl Disk for TracedDisk {
    fn open(&self, path: &Path, open: Open) -> io::Result<Arc<dyn File>> {
        let opened = || self.disk.open(path, open);
        let what = format!("open {open:?}");
        let file = match open {
            Open::Create => {
                self.change(&what, path, || self.take_inode().and_then(|()| opened()))?
            }
            Open::Write | Open::Read | Open::Device => self.done(&what, path, opened())?,
        };
        Ok(Arc::new(TracedFile { file, path: path.to_owned(), disk: self.clone() }))
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        self.done("exists", path, self.disk.exists(path))
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        self.done("list", dir, self.disk.list(dir))
    }

    fn create_dir(&self, dir: &Path) -> io::Result<()> {
        self.change("mkdir", dir, || self.take_inode().and_then(|()| self.disk.create_dir(dir)))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.change("rename to", to, || self.disk.rename(from, to))
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.forget_flipped(path, 0..u64::MAX);
        self.change("remove", path, || self.disk.remove_file(path))
    }

    fn remove_dir(&self, dir: &Path) -> io::Result<()> {
        self.change("rmdir", dir, || self.disk.remove_dir(dir))
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        self.change("syncdir", dir, || self.disk.sync_dir(dir))
    }

    fn free_bytes(&self, dir: &Path) -> io::Result<u64> {
        self.disk.free_bytes(dir)
    }

    fn measure(&self, dir: &Path) -> io::Result<Measurement> {
        let (free, capacity) = (self.free_bytes(dir)?, self.capacity());
        let is_known = self.is_size_known.load(Ordering::Relaxed) && capacity < u64::MAX;
        let used = is_known.then(|| capacity.saturating_sub(free));
        let free_inodes = self.take_inode().is_err().then_some(0);
        Ok(Measurement { free, used, free_inodes, file_system: 0 })
    }
}

/// A file that records every operation in the trace.
#[derive(Debug)]
struct TracedFile {
    file: Arc<dyn File>,
    path: PathBuf,
    disk: TracedDisk,
}

impl TracedFile {
    fn change<T>(
        &self,
        what: impl Display,
        change: impl FnOnce() -> io::Result<T>,
    ) -> io::Result<T> {
        self.disk.change(what, &self.path, change)
    }

    fn write(
        &self,
        slices: &[IoSlice<'_>],
        position: u64,
        write: impl FnOnce() -> io::Result<()>,
    ) -> io::Result<()> {
        self.change(format_args!("write @{position} {}", Digest(slices)), write)?;
        let end = position + slices.iter().map(|slice| slice.len() as u64).sum::<u64>();
        let (node, path) = (&self.disk.node, self.path.display());
        let is_copy =
            || self.path.parent().and_then(Path::extension).is_some_and(|dir| dir == "copy");
        // A finished copy has the same file handles under another name.
        let exists = || self.disk.disk.exists(&self.path).unwrap_or(false);
        if *self.disk.low_for() > NOTICED_WITHIN && is_copy() && exists() {
            self.disk.trace.line(format_args!("disk name=\"{node}\" {COPIED}: {path}"));
        }
        if self.disk.forget_flipped(&self.path, position..end) {
            self.disk.trace.line(format_args!("disk name=\"{node}\" {OVERWRITTEN} {path}"));
        }
        Ok(())
    }
}

impl File for TracedFile {
    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        let read = self.file.read_at(buffer, position);
        let digest = Digest(&[IoSlice::new(&buffer[..read.as_ref().copied().unwrap_or_default()])]);
        self.disk.done(format_args!("read @{position} {digest}"), &self.path, read)
    }

    fn write_at(&self, slices: &[IoSlice<'_>], position: u64) -> io::Result<()> {
        self.write(slices, position, || self.file.write_at(slices, position))
    }

    fn write_blocks(&self, blocks: &[u8], position: u64, route: Route) -> io::Result<()> {
        self.write(&[IoSlice::new(blocks)], position, || {
            self.file.write_blocks(blocks, position, route)
        })
    }

    fn allocate(&self, range: Range<u64>) -> io::Result<()> {
        self.change(format_args!("allocate {range:?}"), || self.file.allocate(range.clone()))
    }

    fn sync_data(&self) -> io::Result<()> {
        self.change("fdatasync", || self.file.sync_data())
    }

    fn sync_all(&self) -> io::Result<()> {
        self.change("fsync", || self.file.sync_all())
    }

    fn set_len(&self, bytes: u64) -> io::Result<()> {
        self.disk.forget_flipped(&self.path, bytes..u64::MAX);
        self.change(format_args!("truncate {bytes}"), || self.file.set_len(bytes))
    }

    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }

    fn links(&self) -> io::Result<u64> {
        self.file.links()
    }
}
