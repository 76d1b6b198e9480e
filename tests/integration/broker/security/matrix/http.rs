//! One HTTP request to the console or the registry.

use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};

use crate::security::guarded::Guarded;

/// Returns the response, or of a stream only its head.
pub(super) async fn http(
    cluster: &Guarded,
    id: u32,
    listener: &str,
    token: &str,
    target: &str,
    body: &str,
) -> String {
    let token =
        if token.is_empty() { String::new() } else { format!("authorization: Bearer {token}\r\n") };
    let length = body.len();
    let text = format!(
        "{target} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n{token}content-length: {length}\r\n\r\n{body}"
    );
    let (mut stream, mut response) =
        (BufReader::new(crate::queues::connect(cluster, id, listener).await), String::new());
    stream.write_all(text.as_bytes()).await.unwrap();
    while stream.read_line(&mut response).await.unwrap() > "\r\n".len() {}
    if !response.contains("x-ndjson") {
        stream.read_to_string(&mut response).await.unwrap();
    }
    match &response[9..12] {
        "401" => "UNAUTHENTICATED".to_owned(),
        "303" if response.contains("location: /login") => "UNAUTHENTICATED".to_owned(),
        "403" => "_AUTHORIZATION_FAILED".to_owned(),
        _ => response,
    }
}
