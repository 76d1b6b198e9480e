//! TLS 1.2 and 1.3 for brokers and clients, on rustls.
//!
//! Applications configure TLS through `tidelog-client` or the broker's configuration, and don't
//! need this crate.
//!
//! | Type | Used by | Verifies |
//! |---|---|---|
//! | [`ServerTls`] | the listeners for clients | the client's certificate, if configured |
//! | [`ClientTls`] | clients | that the broker's certificate names the host that was dialled |
//! | [`BrokerTls`] | both ends of a connection between brokers | that the peer's certificate names a broker of this cluster |
//!
//! Each type wraps any byte stream, and reads its certificates from PEM files. Its `reload` method
//! reads them again. Changed files take effect only if they are valid, so a half-written file never
//! breaks a running process. Connections that are already open keep their certificates.
//!
//! Sessions are never resumed. Every connection is therefore checked against the current CAs and
//! the current time.

mod advice;
#[cfg(feature = "authority")]
mod authority;
mod bare_key;
mod broker;
mod certificate;
mod chain;
mod client;
mod der;
mod error;
mod handshake;
mod identity;
mod pem;
mod reload;
mod server;
mod subject;

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use rustls::crypto::CryptoProvider;

#[cfg(feature = "authority")]
pub use authority::{Authority, IssueError, Issued, Subject};
pub use broker::BrokerTls;
pub use certificate::{BrokerName, Certificate, format_time};
pub use chain::Chain;
pub use client::ClientTls;
pub use error::{Error, Problem};
pub use handshake::{ClientStream, HANDSHAKE_BYTE, ServerStream};
pub use identity::KeyFiles;
pub use pem::Pem;
pub use rustls;
pub use server::{ClientCheck, ServerTls};

/// How often brokers and clients read their certificate files again.
pub const RELOAD_INTERVAL: Duration = Duration::from_secs(10);

/// An upper bound for the buffers of one TLS connection: 64 KiB to send, the read buffer, and one
/// record each of ciphertext and plaintext.
pub const CONNECTION_BYTES: usize = 192 << 10;

/// The ALPN name of HTTP/2, which gRPC clients require.
pub const ALPN_GRPC: &[u8] = b"h2";

/// The cryptography for all connections. It is always passed explicitly, because the application
/// may have installed another default for the process.
#[allow(deprecated, reason = "ring lacks post-quantum key exchange; see docs/adr/0040-tls.md")]
fn provider() -> Arc<CryptoProvider> {
    static PROVIDER: LazyLock<Arc<CryptoProvider>> =
        LazyLock::new(|| Arc::new(rustls::crypto::ring::default_provider()));
    Arc::clone(&PROVIDER)
}
