//! Deleting a token, a user or an ACL stops open streams, and rotating a token does not.

use std::fs;

use tidelog_client::{Client, Consumer, Credentials, ErrorCode, Producer, Reader};

use super::{Secure, TOPIC, USER, consumer, join, read, reader, record, send, soon, write};

/// A producer, a consumer and a reader whose streams are open.
struct Streams {
    producer: Producer,
    consumer: Consumer,
    reader: Reader,
}

impl Streams {
    async fn open(client: &Client) -> Self {
        let producer = client.producer().build().await.unwrap();
        let mut streams =
            Self { producer, consumer: consumer(client).await, reader: reader(client).await };
        send(&streams.producer, "first").await.unwrap();
        streams.expect("first").await;
        streams
    }

    async fn expect(&mut self, value: &str) {
        let consumed = soon(self.consumer.recv()).await.unwrap().unwrap();
        assert_eq!(consumed.value.as_ref().unwrap(), value);
        self.consumer.mark(&consumed);
        assert_eq!(soon(self.reader.recv()).await.unwrap().unwrap().value.unwrap(), value);
    }

    async fn expect_error(&mut self, code: ErrorCode) {
        let error = soon(self.reader.recv()).await.unwrap_err();
        assert_eq!(error.code(), Some(code), "{error:?}");
        let error = soon(self.consumer.recv()).await.unwrap_err();
        assert_eq!(error.code(), Some(code), "{error:?}");
        // The leader may close the produce stream slightly later than the fetch streams.
        let error = soon(async {
            loop {
                if let Err(error) = send(&self.producer, "late").await {
                    break error;
                }
            }
        });
        let error = error.await;
        assert_eq!(error.code(), Some(code), "{error:?}");
        assert!(send(&self.producer, "later").await.unwrap_err().is_access_denied());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deleting_a_token_stops_its_streams() {
    let secure = Secure::start(3).await;
    let token = secure.create_user([write(TOPIC), read(TOPIC), join()]).await;
    let mut streams =
        Streams::open(&secure.connect(Credentials::token(token.secret())).await).await;
    secure.security.delete_token(&token.token.id).await.unwrap();
    streams.expect_error(ErrorCode::Unauthenticated).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deleting_a_user_stops_its_streams() {
    let secure = Secure::start(1).await;
    secure.create_user([write(TOPIC), read(TOPIC), join()]).await;
    secure.security.set_password(USER, Some("correct horse")).await.unwrap();
    let client = secure.connect(Credentials::password(USER, "correct horse")).await;
    let mut streams = Streams::open(&client).await;
    secure.security.delete_user(USER).await.unwrap();
    streams.expect_error(ErrorCode::Unauthenticated).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deleting_an_acl_stops_streams_and_a_producer_resumes_when_it_is_back() {
    let secure = Secure::start(1).await;
    let client = secure.user([write(TOPIC), read(TOPIC), join()]).await;
    let mut streams = Streams::open(&client).await;
    secure.security.delete_acls([write(TOPIC), read(TOPIC)]).await.unwrap();
    streams.expect_error(ErrorCode::TopicAuthorizationFailed).await;

    secure.security.create_acls([write(TOPIC)]).await.unwrap();
    send(&streams.producer, "resumed").await.unwrap();
    assert_eq!(crate::read_all(&secure.admin).await, ["first", "resumed"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deleting_the_group_acl_stops_a_consumer() {
    let secure = Secure::start(1).await;
    let mut streams = Streams::open(&secure.user([write(TOPIC), read(TOPIC), join()]).await).await;
    secure.security.delete_acls([join()]).await.unwrap();
    let error = soon(streams.consumer.recv()).await.unwrap_err();
    assert_eq!((error.code(), error.is_fatal()), (Some(ErrorCode::GroupAuthorizationFailed), true));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rotating_a_token_file_under_load_loses_and_repeats_nothing() {
    let secure = Secure::start(1).await;
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("token");
    let mut token = secure.create_user([write(TOPIC), read(TOPIC), join()]).await;
    fs::write(&file, format!("\u{feff}{}\r\n", token.secret())).unwrap();
    let client = secure.connect(Credentials::token_file(&file)).await;
    let mut streams = Streams::open(&client).await;

    let mut deliveries = Vec::new();
    for _ in 0..3 {
        let new = secure.security.create_token(USER, None, "").await.unwrap();
        // This call reads the current token, which the next call falls back on.
        client.security().who_am_i().await.unwrap();
        fs::write(&file, "").unwrap();
        client.security().who_am_i().await.unwrap();
        fs::write(&file, format!("{}\n", new.secret())).unwrap();
        let load = async {
            loop {
                deliveries.push(streams.producer.enqueue(record(deliveries.len())).await.unwrap());
                tokio::time::sleep(std::time::Duration::from_millis(1)).await;
            }
        };
        tokio::select! {
            deleted = secure.security.delete_token(&token.token.id) => drop(deleted.unwrap()),
            () = load => {}
        }
        token = new;
    }
    for (number, delivery) in deliveries.into_iter().enumerate() {
        soon(delivery).await.unwrap();
        streams.expect(&number.to_string()).await;
    }
    send(&streams.producer, "last").await.unwrap();
    streams.expect("last").await;
    streams.consumer.close().await.unwrap();
}
