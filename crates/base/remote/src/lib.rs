//! Object stores, and the objects that Tidelog keeps in them.
//!
//! A [`Store`] has five operations. [`CloudStore`] implements them for S3, Azure, GCS and a directory,
//! and the simulator replaces it. A broker's [`Bucket`] adds checksums, a bounded cache and counters.
//! Each replica reads its archive through a [`RemoteLog`]. What to upload, evict and delete is decided
//! in `tidelog-tiering`.
//!
//! | Module | Job |
//! |---|---|
//! | `store`, `memory`, `cloud` | the operations, and their implementations |
//! | `layout` | the names of objects |
//! | `frame`, `block`, `object` | their formats |
//! | `bucket`, `cache` | typed reads and writes, and shared downloads |
//! | `log` | reads by offset and by time, with prefetch |
//!
//! # Invariants
//!
//! - An object with data is written once, under a new name. Nothing relies on conditional puts, which
//!   some stores ignore, and any put can be repeated.
//! - No byte of an object is used before its checksum is verified. The checksum also covers the
//!   object's name, so an object that was copied over another is refused too.
//! - A download outlives the request that started it.

mod block;
mod bucket;
mod cache;
mod cloud;
mod frame;
mod layout;
mod log;
mod memory;
mod object;
mod rehearsal;
mod store;

pub use self::block::Block;
pub use self::bucket::{Bucket, Counters, Request};
pub use self::cloud::{CloudConfig, CloudStore, Proxy};
pub use self::layout::{Folder, ObjectKind};
pub use self::log::{Access, RemoteLog};
pub use self::memory::MemoryStore;
pub use self::object::{BLOCK_BYTES, OBJECT_BYTES, ObjectBuilder};
pub use self::rehearsal::RehearsalStore;
pub use self::store::{Error, Listing, Store};
