//! The address of one of a broker's listeners.

/// The advertised address of one of a broker's listeners.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Address {
    /// The listener's name: `client`, `internal`, `http`.
    pub listener: String,
    /// A host name or IP address.
    pub host: String,
    /// The port.
    pub port: u16,
}
