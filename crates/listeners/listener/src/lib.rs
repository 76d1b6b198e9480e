//! What all listeners share: how they accept connections, and the part of the core that they may use.
//!
//! A listener decodes a request, calls a method of its client's [`Session`], and writes the response.
//! It decides nothing about topics, partitions or consumer groups.
//!
//! # The life of a connection
//!
//! 1. An [`Acceptor`] takes the connection from the network, if it has one of the listener's [`slots`].
//! 2. A task of its own reads the PROXY header and runs the TLS handshake, so that a slow client
//!    delays no other.
//! 3. The protocol's crate gets the [`Accepted`] stream, and registers it. That gives it an
//!    [`Authenticator`], which exchanges the client's credentials for a [`Session`].
//!
//! # Invariants
//!
//! - A connection counts against its listener's limit until it is closed.
//! - A listener reaches data only through a [`Session`], which authorizes each call. The compiler
//!   enforces that: no listener depends on `tidelog-core`, and this crate exports neither the
//!   cluster nor the trait that leads to it.
//!
//! ```compile_fail,E0624
//! fn bypass(session: &tidelog_listener::Session) {
//!     let _ = session.core.cluster();
//! }
//! ```

mod acceptor;
pub mod http1;
mod plaintext;
mod proxy;
pub mod slots;

pub use tidelog_core::{
    Ack, AppendError, Appender, Authenticator, BoxedIo, BrokerAddress, Budget, ClientMemory, Core,
    Endpoint, Enlistment, Error, FetchSessions, FirstSequence, Found, FrameMemory, GaugeGuard,
    InTransaction, Limit, LimitLog, Lookup, PartitionLayout, PartitionRef, PasswordChange,
    PeerCertificate, Pool, READ_BYTES_MIN, Reader, RecordError, Reservation, ScramExchange,
    Session, Start, TopicLayout, TopicRef, TransactionRef, auth, config, invalid, isolation,
    kafka_admin, kafka_groups, limits, size, time,
};

pub use self::acceptor::{Accepted, Acceptor, Permit};
pub use self::plaintext::Reject;
