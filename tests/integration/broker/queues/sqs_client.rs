//! Sends one SQS request per connection.

use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::cluster::Cluster;

/// Returns the status and the body of the response. An empty `token` is not sent.
pub(crate) async fn call(
    cluster: &Cluster,
    id: u32,
    token: &str,
    action: &str,
    body: &[u8],
) -> (u16, Value) {
    let token =
        if token.is_empty() { String::new() } else { format!("x-amz-security-token: {token}\r\n") };
    let head = format!(
        "POST / HTTP/1.1\r\nhost: sqs\r\nconnection: close\r\nx-amz-target: AmazonSQS.{action}\r\n\
         {token}content-length: {}\r\n\r\n",
        body.len()
    );
    let (mut stream, mut response) = (super::connect(cluster, id, "sqs").await, String::new());
    stream.write_all(&[head.as_bytes(), body].concat()).await.unwrap();
    stream.read_to_string(&mut response).await.unwrap();
    let Some((head, json)) = response.split_once("\r\n\r\n") else {
        panic!("no response to {action} {}", String::from_utf8_lossy(body));
    };
    (head[9..12].parse().unwrap(), serde_json::from_str(json).unwrap())
}

pub(crate) fn arn(queue: &str) -> String {
    format!("arn:aws:sqs:us-east-1:000000000000:{queue}")
}
