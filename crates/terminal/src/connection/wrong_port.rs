//! Recognizes a Kafka listener that was given in place of a client listener.

use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

const TIMEOUT: Duration = Duration::from_millis(500);
/// ApiVersions v0: size | key 18 | version | correlation id | empty client id.
const REQUEST: &[u8] = b"\0\0\0\x0a\0\x12\0\0tide\0\0";

/// Whether `address` responds to a Kafka request in plaintext.
pub(super) async fn speaks_kafka(address: &str) -> bool {
    let ask = async {
        let mut socket = TcpStream::connect(address).await?;
        socket.write_all(REQUEST).await?;
        let mut head = [0; 8];
        socket.read_exact(&mut head).await.map(|_| head.ends_with(b"tide"))
    };
    matches!(timeout(TIMEOUT, ask).await, Ok(Ok(true)))
}
