//! Runs TLS handshakes, and explains their failures.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use rustls::pki_types::{ServerName, UnixTime};
use rustls::{AlertDescription, CertificateError, ClientConfig, CommonState, ServerConfig};
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncWrite, BufReader};
use tokio::time::timeout;
use tokio_rustls::{TlsAcceptor, TlsConnector};

use crate::{Certificate, advice, format_time};

/// The first byte that a TLS client sends. No gRPC or HTTP client starts with it, and as the start
/// of a Kafka request it would announce more than 350 MiB.
pub const HANDSHAKE_BYTE: u8 = 0x16;

/// The buffer for encrypted input. Without it, rustls reads as little as 4 KiB per system call.
const READ_BUFFER_BYTES: usize = 64 << 10;

/// The same buffer at the connecting end, which has few connections and reads whole topics.
const CLIENT_READ_BUFFER_BYTES: usize = 256 << 10;

/// How long a client waits to learn whether the server accepts its certificate.
const VERDICT_TIMEOUT: Duration = Duration::from_millis(250);

/// The server's end of a TLS connection.
pub type ServerStream<IO> = tokio_rustls::server::TlsStream<BufReader<IO>>;

/// The client's end of a TLS connection.
pub type ClientStream<IO> = tokio_rustls::client::TlsStream<BufReader<IO>>;

/// Runs the server's side of a handshake. Returns the client's verified certificate, if it sent one.
pub(crate) async fn accept<IO: AsyncRead + AsyncWrite + Unpin>(
    config: &Arc<ServerConfig>,
    io: IO,
) -> io::Result<(ServerStream<IO>, Option<Certificate>)> {
    let io = BufReader::with_capacity(READ_BUFFER_BYTES, io);
    let accepted = TlsAcceptor::from(Arc::clone(config)).accept(io).await;
    let stream = accepted.map_err(|err| explain(err, "the client"))?;
    let certificate = peer_certificate(stream.get_ref().1)?;
    Ok((stream, certificate))
}

/// Runs the client's side of a handshake with a gRPC server.
pub(crate) async fn connect<IO: AsyncRead + AsyncWrite + Unpin>(
    config: &Arc<ClientConfig>,
    name: ServerName<'static>,
    io: IO,
) -> io::Result<ClientStream<IO>> {
    let io = BufReader::with_capacity(CLIENT_READ_BUFFER_BYTES, io);
    let connected = TlsConnector::from(Arc::clone(config)).connect(name, io).await;
    let mut stream = connected.map_err(|err| explain(err, "the broker"))?;
    // In TLS 1.3, the client's handshake ends before the server has checked the client's
    // certificate. Wait for the server's first HTTP/2 frame or its alert, because HTTP/2 would
    // report the alert only as a broken connection. A proxy may wait for the client to speak first,
    // so a timeout is not an error.
    if let Ok(Err(err)) = timeout(VERDICT_TIMEOUT, stream.fill_buf()).await {
        return Err(explain(err, "the broker"));
    }
    Ok(stream)
}

pub(crate) fn peer_certificate(state: &CommonState) -> io::Result<Option<Certificate>> {
    let leaf = state.peer_certificates().and_then(<[_]>::first);
    leaf.map(Certificate::parse).transpose().map_err(failure)
}

/// A failed handshake. Its kind is `InvalidData`, so that callers can tell it from a network error.
pub(crate) fn failure(reason: impl std::fmt::Display) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("TLS handshake failed: {reason}"))
}

fn explain(err: io::Error, peer: &str) -> io::Error {
    let Some(cause) = err.get_ref().and_then(|cause| cause.downcast_ref::<rustls::Error>()) else {
        let reason = format!("{peer} closed the connection during the TLS handshake ({err})");
        return io::Error::new(io::ErrorKind::ConnectionAborted, reason);
    };
    failure(match cause {
        rustls::Error::InvalidCertificate(err) => format!("{peer}'s certificate {}", defect(err)),
        rustls::Error::NoCertificatesPresented => format!("{peer} sent no certificate"),
        rustls::Error::InvalidMessage(_) => format!("{peer} does not use TLS on this port"),
        rustls::Error::AlertReceived(alert) => format!("{peer} {}", objection(*alert)),
        other => other.to_string(),
    })
}

/// Completes the sentence "The certificate …".
pub(crate) fn defect(err: &CertificateError) -> String {
    let at =
        |time: &UnixTime| format_time(SystemTime::UNIX_EPOCH + Duration::from_secs(time.as_secs()));
    match err {
        CertificateError::ExpiredContext { not_after, .. } => {
            format!("expired at {}, or a CA in its chain did", at(not_after))
        }
        CertificateError::NotValidYetContext { not_before, .. } => {
            format!("is not valid until {}: check the clocks", at(not_before))
        }
        CertificateError::NotValidForNameContext { expected, presented } => {
            // rustls formats each name like `DnsName("example.com")` or `IpAddress(10.0.0.1)`.
            let plain = |name: &String| {
                let inner = name.split_once('(').map_or(&name[..], |(_, inner)| inner);
                let name = inner.trim_matches(['"', ')']);
                name.parse::<IpAddr>().map_or(name.escape_debug().to_string(), |ip| ip.to_string())
            };
            let names = Vec::from_iter(presented.iter().take(16).map(plain));
            let names = if names.is_empty() { "no host".to_owned() } else { names.join(", ") };
            format!("is not valid for host {} (it names {names})", expected.to_str())
        }
        // If two CAs have the same name, only the signature tells them apart.
        CertificateError::UnknownIssuer | CertificateError::BadSignature => {
            "was not signed by a trusted CA".to_owned()
        }
        // rustls has no variants for these errors of its verifier, and does not export their type.
        CertificateError::Other(cause) => match cause.to_string().as_str() {
            "UnsupportedCertVersion" => advice::version_1(None),
            "CaUsedAsEndEntity" => advice::MARKED_AS_CA.to_owned(),
            cause => format!("is invalid: {cause}"),
        },
        other => format!("is invalid: {other}"),
    }
}

/// Completes the sentence "The peer …".
fn objection(alert: AlertDescription) -> String {
    match alert {
        AlertDescription::CertificateRequired => "requires a client certificate".to_owned(),
        AlertDescription::UnknownCA | AlertDescription::DecryptError => {
            "does not trust the CA that signed our certificate".to_owned()
        }
        AlertDescription::CertificateExpired => {
            "considers our certificate expired or not valid yet".to_owned()
        }
        AlertDescription::BadCertificate
        | AlertDescription::CertificateUnknown
        | AlertDescription::UnsupportedCertificate => "rejected our certificate".to_owned(),
        AlertDescription::NoApplicationProtocol => {
            "serves another protocol on this port".to_owned()
        }
        other => format!("sent the alert {other:?}"),
    }
}
