//! Reads the header of the PROXY protocol, in which a load balancer names its client's address.

use std::io;
use std::net::SocketAddr;

use proxy_header::{Error, ParseConfig, ProxyHeader};
use tidelog_core::{BoxedIo, limits};
use tokio::io::{AsyncBufReadExt, BufReader};

/// Enough for most headers in one read. Later reads are larger, and bypass the buffer.
const BUFFER_BYTES: usize = 128;

/// Returns the rest of the stream, and the client's address. A health check of the load balancer has
/// no client.
pub(crate) async fn read_header(io: BoxedIo) -> io::Result<(BoxedIo, Option<SocketAddr>)> {
    let invalid = |problem| io::Error::new(io::ErrorKind::InvalidData, problem);
    let config = ParseConfig { include_tlvs: false, ..ParseConfig::default() };
    let (mut io, mut header) = (BufReader::with_capacity(BUFFER_BYTES, io), Vec::new());
    while header.len() < limits::PROXY_HEADER_BYTES_MAX {
        let consumed = header.len();
        match io.fill_buf().await? {
            [] => return Err(io::ErrorKind::UnexpectedEof.into()),
            bytes => header.extend_from_slice(bytes),
        }
        match ProxyHeader::parse(&header, config) {
            Ok((parsed, length)) => {
                io.consume(length.saturating_sub(consumed));
                return Ok((Box::new(io), parsed.proxied_address().map(|address| address.source)));
            }
            Err(Error::BufferTooShort) => io.consume(header.len() - consumed),
            Err(_) => return Err(invalid("the connection does not begin with a valid header")),
        }
    }
    Err(invalid("the header is too long"))
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};

    use super::*;

    const V1: &[u8] = b"PROXY TCP4 192.0.2.7 10.0.0.1 4000 9092\r\n";
    const V2: &[u8] =
        b"\r\n\r\n\0\r\nQUIT\n\x21\x11\0\x0c\xc0\0\x02\x07\x0a\0\0\x01\x0f\xa0\x23\x84";

    /// Sends the bytes in pieces of at most `piece`. Returns the client's address and what follows.
    async fn read(bytes: Vec<u8>, piece: usize) -> io::Result<(Option<SocketAddr>, Vec<u8>)> {
        let (mut client, server) = duplex(piece);
        tokio::spawn(async move { client.write_all(&bytes).await });
        let (mut io, source) = read_header(Box::new(server)).await?;
        let mut rest = Vec::new();
        io.read_to_end(&mut rest).await.map(|_| (source, rest))
    }

    #[tokio::test]
    async fn both_versions_name_the_client_however_they_are_split() {
        for (header, piece) in [V1, V2].into_iter().flat_map(|it| [1, 7, 1024].map(|n| (it, n))) {
            let (source, rest) = read([header, b"request"].concat(), piece).await.unwrap();
            assert_eq!((source, &*rest), ("192.0.2.7:4000".parse().ok(), &b"request"[..]));
        }
        assert_eq!(read(b"PROXY UNKNOWN\r\n".to_vec(), 64).await.unwrap(), (None, Vec::new()));
    }

    #[tokio::test]
    async fn a_missing_truncated_or_overlong_header_is_refused() {
        let overlong = [&V2[..14], &[0xff; 70_000]].concat();
        let truncated = [V1, V2].into_iter().flat_map(|it| (0..it.len()).map(|n| it[..n].to_vec()));
        for bytes in truncated.chain([b"\0\0\0\x10a Kafka request".to_vec(), overlong]) {
            assert!(read(bytes.clone(), 64).await.is_err(), "{bytes:?}");
        }
    }

    #[tokio::test]
    async fn an_altered_header_is_refused_or_leaves_the_stream_intact() {
        for header in [V1, V2] {
            for (at, byte) in
                (0..header.len()).flat_map(|at| [0, b' ', b'\r', b'9', 0xff].map(|it| (at, it)))
            {
                let mut bytes = [header, &[b'x'; 300]].concat();
                bytes[at] = byte;
                if let Ok((_, rest)) = read(bytes.clone(), 64).await {
                    assert!(bytes.ends_with(&rest), "{bytes:?}");
                }
            }
        }
    }
}
