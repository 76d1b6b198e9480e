//! Classifies failures of TLS and authentication.

use tidelog_types::ErrorCode;

use crate::Error;

/// Why TLS or authentication failed. [`Error::connect_failure`] returns it, so that a program can
/// suggest a fix without parsing the error's message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum ConnectFailure {
    /// The listener requires TLS, but the client connected in plaintext.
    TlsRequired,
    /// The client uses TLS, but the listener does not.
    TlsNotOffered,
    /// No CA that the client trusts has signed the broker's certificate.
    UntrustedCa,
    /// The broker's certificate does not name the host that the client dialled.
    WrongHost,
    /// The broker's certificate has another defect. For example, it has expired.
    InvalidBrokerCertificate,
    /// The broker requires a client certificate, and the client has none.
    ClientCertificateRequired,
    /// The broker rejected the client's certificate.
    ClientCertificateRejected,
    /// The TLS handshake failed for another reason. A plaintext listener often causes this, by
    /// closing the connection.
    Handshake,
    /// The client would have had to send its token or password in plaintext, and did not connect.
    CredentialsNeedTls,
    /// The token or password is malformed, or the token file cannot be read.
    UnusableCredentials,
    /// The broker requires credentials, and the client's are missing, wrong, expired or revoked.
    Unauthenticated,
}

impl Error {
    /// Returns the cause if TLS or authentication failed. If the client tried several brokers, this
    /// is the first such cause.
    #[must_use]
    pub fn connect_failure(&self) -> Option<ConnectFailure> {
        match self {
            Self::Unreachable { tried } => tried.iter().find_map(|it| of_tls(&it.reason)),
            Self::Unavailable { reason, .. } => of_tls(reason),
            Self::CredentialsNeedTls { .. } => Some(ConnectFailure::CredentialsNeedTls),
            Self::Credentials { .. } => Some(ConnectFailure::UnusableCredentials),
            _ if self.code() == Some(ErrorCode::Unauthenticated) => {
                Some(ConnectFailure::Unauthenticated)
            }
            _ => None,
        }
    }
}

/// Classifies the reason of a failed connection, which [`Error::Unavailable`] holds only as text.
/// The tests in `tidelog-testing` check the classification against real handshakes.
fn of_tls(reason: &str) -> Option<ConnectFailure> {
    const PHRASES: [(&str, ConnectFailure); 8] = [
        ("listener requires TLS", ConnectFailure::TlsRequired),
        ("requires a client certificate", ConnectFailure::ClientCertificateRequired),
        ("our certificate", ConnectFailure::ClientCertificateRejected),
        ("not signed by a trusted CA", ConnectFailure::UntrustedCa),
        ("is not valid for host", ConnectFailure::WrongHost),
        ("the broker's certificate", ConnectFailure::InvalidBrokerCertificate),
        ("does not use TLS", ConnectFailure::TlsNotOffered),
        ("TLS handshake", ConnectFailure::Handshake),
    ];
    let found = PHRASES.iter().find(|(phrase, _)| reason.contains(phrase));
    found.filter(|_| reason.contains("TLS")).map(|(_, failure)| *failure)
}
