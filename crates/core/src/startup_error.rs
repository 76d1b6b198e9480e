//! Why a broker fails to start, or stops by itself.

use std::io;
use std::path::PathBuf;

use tidelog_log::disk::LockError;
use tidelog_text::{Endpoint, ListenerId};

use crate::config::{ConfigError, HostPort};
use crate::identity::IdentityError;

/// Why a broker failed to start. Each message is one line that says what to do.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StartError {
    /// The configuration is inconsistent.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The data directory cannot be created or written.
    #[error("cannot use data directory {}: {source}", path.display())]
    DataDir {
        /// The directory.
        path: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
    /// Another process uses the data directory.
    #[error(transparent)]
    Locked(LockError),
    /// The data directory belongs to another broker, or its identity file is corrupt.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The cluster rejected this broker's request for an id.
    #[error(transparent)]
    Formation(#[from] FormationError),
    /// A listener cannot bind its address.
    #[error("listener.{name}.bind = {address} cannot be used: {source}")]
    Bind {
        /// The listener.
        name: Endpoint,
        /// Its address.
        address: HostPort,
        /// The operating system's error.
        source: io::Error,
    },
    /// A listener's certificate, key or CA file cannot be used.
    #[error("listener.{endpoint}.tls: {problem}")]
    Tls {
        /// The listener.
        endpoint: Endpoint,
        /// The file, and what is wrong with it.
        problem: String,
    },
    /// A listener of a named network cannot bind its address.
    #[error("{}.bind = {address} cannot be used: {source}", listener.section())]
    NetworkBind {
        /// The listener.
        listener: ListenerId,
        /// Its address.
        address: HostPort,
        /// The operating system's error.
        source: io::Error,
    },
    /// The certificate, key or CA file of a named network's listener cannot be used.
    #[error("{}.tls: {problem}", listener.section())]
    NetworkTls {
        /// The listener.
        listener: ListenerId,
        /// The file, and what is wrong with it.
        problem: String,
    },
}

/// Why a running broker stopped by itself.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RunError {
    /// The broker does not belong to the cluster that its configuration names.
    #[error(transparent)]
    Formation(#[from] FormationError),
    /// The Raft node failed to start.
    #[error("{0}")]
    Node(String),
    /// The file that records this broker's Raft votes is corrupt, so the broker could vote twice in
    /// a term if it continued.
    #[error(
        "{0}; move the data directory aside and let the broker rejoin the cluster with an empty one"
    )]
    Votes(String),
    /// The cluster rejected this broker.
    #[error("{0}")]
    Refused(String),
    /// One of the broker's tasks panicked. This is a bug.
    #[error("a task of the broker panicked: {0}")]
    Panicked(String),
}

/// Why a broker cannot form or join a cluster.
#[derive(Debug, thiserror::Error)]
pub enum FormationError {
    /// The other brokers' responses show that this broker does not belong to their cluster.
    #[error("{0}")]
    Refused(String),
    /// The identity cannot be written.
    #[error(transparent)]
    Identity(#[from] IdentityError),
}
