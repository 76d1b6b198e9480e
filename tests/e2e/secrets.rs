//! Known secrets are used on every listener, correctly and by mistake. None of them may appear in
//! anything that the broker or the command line writes.

use std::fs::{self, File};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::num::NonZeroU32;
use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use flate2::read::GzDecoder;
use ring::{digest, hmac, pbkdf2};
use tidelog_client::{Client, Credentials};
use tidelog_kafka_wire::messages::{SaslAuthenticateRequest, SaslHandshakeRequest};

use crate::command::Ended;
use crate::kafka_client::KafkaClient;
use crate::secured::{ADMIN, Secured};
use crate::stage::{WAIT_MAX, until};

const PASSWORD: &str = "right-Zq7Lw2Kd9Xv4";
const WRONG_PASSWORD: &str = "wrong-Hn3Rb8Tc5Ym1";
/// A password that the broker rejects as too short.
const SHORT_PASSWORD: &str = "Qz#7wJ%";
const WRONG_JWT: &str = "eyJhbGciOiJSUzI1NiJ9.eyJzdWIiOiJwbGFudGVkIn0.Fj6Pq0Gs2Vx8Nk4Dw7Ue";

/// `trace` alone leaves these libraries quiet.
const EVERYTHING: &str = "trace,openraft=trace,h2=trace,hyper=trace,hyper_util=trace,tonic=trace,\
                          tower=trace,sled=trace";

/// Everything that was written, by its source.
#[derive(Default)]
struct Written(Vec<(String, String)>);

#[tokio::test(flavor = "multi_thread")]
async fn no_secret_is_written_anywhere() {
    let mut broker = Secured::start("trace").await;
    let mut written = Written::default();
    let read = |name: &str| fs::read_to_string(broker.file(name)).unwrap();
    broker.admin(&format!("cluster log-level {EVERYTHING}")).succeeded();
    fs::write(broker.file("password"), PASSWORD).unwrap();
    fs::write(broker.file("short"), SHORT_PASSWORD).unwrap();
    written.command(broker.admin("user create alice --password-file password").succeeded());
    written.command(broker.admin("user set-password alice --password-file password").succeeded());
    written.command(broker.admin("user set-password alice --password-file short"));
    let created = broker.admin("token create alice").succeeded();
    written.add("token create", created.stderr);
    let (token, admin_token) =
        (created.stdout.trim().to_owned(), read("certs/clients/admin/token"));
    // The id exists, so the broker compares the secret.
    let wrong_token = format!("{}{}", &token[..20], "5ec2e7ab19f04d63".repeat(4));

    let logins = [
        (Some("alice"), PASSWORD, true),
        (Some("anyone"), &token, true),
        (None, &token, true),
        (None, &admin_token, true),
        (Some("alice"), WRONG_PASSWORD, false),
        (None, &wrong_token, false),
        (None, WRONG_JWT, false),
        (None, PASSWORD, false),
        (Some(&token), WRONG_PASSWORD, false),
        (Some(PASSWORD), "alice", false),
    ];
    for (user, secret, is_right) in logins {
        let (broker, written) = (&broker, &mut written);
        assert_eq!(grpc(broker, written, user, secret).await, is_right, "{user:?} {secret}");
        assert_eq!(sasl(broker, written, user, secret), is_right, "{user:?} {secret}");
        assert_eq!(http(broker, written, user, secret) != 401, is_right, "{user:?} {secret}");
    }
    for (user, password, is_right) in
        [("alice", PASSWORD, true), ("alice", WRONG_PASSWORD, false), (&token, PASSWORD, false)]
    {
        assert_eq!(scram(&broker, &mut written, user, password), is_right, "{user} {password}");
    }
    // The libraries' traces slow the broker down, and they have seen every secret by now.
    let quiet = format!("cluster log-level trace {ADMIN}");
    until("the libraries are quiet again", async || broker.run(&quiet).code == 0).await;
    use_the_command_line(&broker, &mut written, &token);
    collect(&broker, &mut written).await;

    let keys = ["certs/clients/admin/client.key", "certs/broker-1/server.key"].map(read);
    // The first line of a key's body starts with a header that all keys share.
    let keys = keys.iter().map(|pem| pem.lines().nth(2).unwrap());
    let tokens = [&token, &admin_token, &wrong_token].map(|token| &token[20..]);
    let passwords = [PASSWORD, WRONG_PASSWORD, SHORT_PASSWORD, WRONG_JWT];
    broker.stage.cluster.stop_all(WAIT_MAX).await.unwrap();
    let log = fs::read_to_string(broker.stage.cluster.broker(1).log()).unwrap();
    assert!(log.contains("TRACE") && log.contains("h2::"), "the log is not at trace level");
    written.add("the log", log);
    keys.chain(tokens).chain(passwords).for_each(|secret| written.assert_lacks(secret));
}

/// Returns whether the login succeeded.
async fn grpc(broker: &Secured, written: &mut Written, user: Option<&str>, secret: &str) -> bool {
    let credentials =
        user.map_or(Credentials::token(secret), |user| Credentials::password(user, secret));
    let builder = Client::builder(broker.stage.cluster.bootstrap()).credentials(credentials);
    let result =
        async { builder.connect_timeout(WAIT_MAX).connect().await?.security().who_am_i().await }
            .await;
    written.add("a gRPC response", format!("{result:?}"));
    result.is_ok()
}

/// Logs in with PLAIN if there is a user, and otherwise with OAUTHBEARER.
fn sasl(broker: &Secured, written: &mut Written, user: Option<&str>, secret: &str) -> bool {
    let (mechanism, message) = match user {
        Some(user) => ("PLAIN", format!("\0{user}\0{secret}")),
        None => ("OAUTHBEARER", format!("n,,\x01auth=Bearer {secret}\x01\x01")),
    };
    // OAUTHBEARER reports a failure in a challenge (RFC 7628, section 3.2.2).
    exchange(&mut handshake(broker, mechanism), written, message).is_some_and(|it| it.is_empty())
}

fn scram(broker: &Secured, written: &mut Written, user: &str, password: &str) -> bool {
    let mut kafka = handshake(broker, "SCRAM-SHA-256");
    let first = format!("n={user},r=nonce");
    let Some(challenge) = exchange(&mut kafka, written, format!("n,,{first}")) else {
        return false;
    };
    let field = |name| challenge.split(',').find_map(|it| it.strip_prefix(name)).unwrap();
    let (salt, iterations) =
        (STANDARD.decode(field("s=")).unwrap(), field("i=").parse::<NonZeroU32>().unwrap());
    let mut salted = [0; 32];
    pbkdf2::derive(pbkdf2::PBKDF2_HMAC_SHA256, iterations, &salt, password.as_bytes(), &mut salted);
    let sign = |key: &[u8], text: &str| {
        hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), text.as_bytes())
    };
    let (key, last) = (sign(&salted, "Client Key"), format!("c=biws,r={}", field("r=")));
    let stored_key = digest::digest(&digest::SHA256, key.as_ref());
    let signature = sign(stored_key.as_ref(), &format!("{first},{challenge},{last}"));
    let proof = Vec::from_iter(key.as_ref().iter().zip(signature.as_ref()).map(|(a, b)| a ^ b));
    exchange(&mut kafka, written, format!("{last},p={}", STANDARD.encode(proof))).is_some()
}

fn handshake(broker: &Secured, mechanism: &str) -> KafkaClient {
    let mut kafka = KafkaClient::connect(&broker.kafka);
    let request = SaslHandshakeRequest { mechanism: mechanism.to_owned() };
    assert_eq!(kafka.call(1, &request).error_code, 0);
    kafka
}

/// Returns the broker's SASL message, or `None` if it responded with an error.
fn exchange(kafka: &mut KafkaClient, written: &mut Written, message: String) -> Option<String> {
    let response = kafka.call(1, &SaslAuthenticateRequest { auth_bytes: message.into() });
    let message = String::from_utf8_lossy(&response.auth_bytes).into_owned();
    written.add("a Kafka response", format!("{:?} {message}", response.error_message));
    (response.error_code == 0).then_some(message)
}

/// Requests the metrics, and returns the status code.
fn http(broker: &Secured, written: &mut Written, user: Option<&str>, secret: &str) -> u16 {
    let header = match user {
        Some(user) => format!("Basic {}", STANDARD.encode(format!("{user}:{secret}"))),
        None => format!("Bearer {secret}"),
    };
    let mut stream =
        TcpStream::connect(broker.stage.cluster.broker(1).ports().http_address()).unwrap();
    stream.set_read_timeout(Some(WAIT_MAX)).unwrap();
    let request = format!("GET /metrics HTTP/1.0\r\nAuthorization: {header}\r\n\r\n");
    stream.write_all(request.as_bytes()).unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    let status = response.split(' ').nth(1).unwrap().parse().unwrap();
    written.add("an HTTP response", response);
    status
}

fn use_the_command_line(broker: &Secured, written: &mut Written, token: &str) {
    let tls = "--tls-ca certs/clients/admin/ca.pem --tls-cert certs/clients/admin/client.pem";
    let key = "certs/clients/admin/client.key";
    written.command(broker.run(&format!("user whoami {tls} --tls-key {key}")).succeeded());
    for mistake in [
        format!("user whoami --token-file {key}"),
        format!("user whoami --tls-ca {key}"),
        format!("user whoami --token-file {token}"),
        format!("user whoami --token={token}"),
        format!("user whoami {token}"),
        format!("user whoami --user {token} --password-file password"),
        format!("user whoami --user alice --password-file {PASSWORD}"),
        "user whoami --token-file password".to_owned(),
        "topic create denied --user alice --password-file password".to_owned(),
    ] {
        let ended = broker.run(&mistake);
        assert_ne!(ended.code, 0, "{ended:#?}");
        written.command(ended);
    }
    written.command(broker.admin(&format!("acl grant {token} --produce orders")));
    written.command(broker.admin("token list -o json").succeeded());
    written.command(broker.admin(&format!("token delete {token} -y")).succeeded());
}

/// Adds the audit topic, a debug bundle with the metrics, and the metadata log.
async fn collect(broker: &Secured, written: &mut Written) {
    broker.admin("topic create last").succeeded();
    let audit = || broker.admin("consume __audit --from start --until end");
    until("the audit topic has all events", async || {
        let events = audit().stdout;
        events.contains("login_failed") && events.contains("last")
    })
    .await;
    written.command(audit().succeeded());
    written.command(broker.admin("debug bundle -f bundle.tar.gz --data node1").succeeded());
    let mut bundle = Vec::new();
    GzDecoder::new(File::open(broker.file("bundle.tar.gz")).unwrap())
        .read_to_end(&mut bundle)
        .unwrap();
    written.add("the bundle", String::from_utf8_lossy(&bundle));
    let segments =
        fs::read_dir(broker.file("node1/metadata")).unwrap().map(|it| it.unwrap().path());
    let segments =
        Vec::from_iter(segments.filter(|path| path.extension().is_some_and(|it| it == "log")));
    assert!(!segments.is_empty());
    segments.iter().for_each(|path| dump(broker, written, path));
}

fn dump(broker: &Secured, written: &mut Written, segment: &Path) {
    written.command(broker.run(&format!("dump segment {} -o json", segment.display())));
    written.add("the metadata log", String::from_utf8_lossy(&fs::read(segment).unwrap()));
}

impl Written {
    fn add(&mut self, source: &str, text: impl Into<String>) {
        self.0.push((source.to_owned(), text.into()));
    }

    fn command(&mut self, ended: Ended) {
        self.add("a command's output", ended.stdout + &ended.stderr);
    }

    fn assert_lacks(&self, secret: &str) {
        for form in encodings(secret.as_bytes()).into_iter().chain([secret.to_owned()]) {
            if let Some((source, text)) = self.0.iter().find(|(_, text)| text.contains(&form)) {
                let line = text.lines().find(|line| line.contains(&form));
                panic!("{source} has the secret {secret} as {form}: {line:?}");
            }
        }
    }
}

/// Returns `secret` as a list of bytes, and in base64 at each alignment within a longer message.
fn encodings(secret: &[u8]) -> Vec<String> {
    let base64 = |skipped: usize| {
        let rest = &secret[skipped..];
        STANDARD.encode(&rest[..rest.len() / 3 * 3])
    };
    // A short text could occur by chance.
    let mut forms = Vec::from_iter((0..3).map(base64).filter(|form| form.len() >= 8));
    forms.push(format!("{secret:?}").trim_matches(['[', ']']).to_owned());
    forms
}
