//! A cluster under load moves from plaintext to TLS and enforced ACLs, and then replaces its
//! certificates and CAs.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

use tidelog_client::{Client, Credentials, Error, Position, Record, Tls, Until};
use tokio::task::JoinHandle;

use crate::command::{Ended, run};
use crate::stage::{Stage, TOPIC, WAIT_MAX, until, within};

/// The number of keys, which spread the records over the partitions.
const KEYS: u32 = 16;

#[tokio::test(flavor = "multi_thread")]
async fn no_send_fails_and_no_record_is_lost() {
    let mut stage = Stage::ready().await;
    let certs = stage.dir().join("certs");
    let (dir, admin) = (certs.to_str().unwrap(), certs.join("clients/admin"));
    run(&["security", "init", dir, "--brokers", "1@127.0.0.1,2@127.0.0.1,3@127.0.0.1"]).succeeded();

    run(&["security", "issue", dir, "--client", "billing"]).succeeded();

    let plain = Sender::start(stage.client().await, "plain").await;
    restart_all(&mut stage, &certs, ["accept", "warn"], &[&plain]).await;
    administer(&stage, &admin, "user create shop --no-password").succeeded();
    for principal in ["shop", "CN=billing"] {
        administer(&stage, &admin, &format!("acl grant {principal} --produce {TOPIC}")).succeeded();
    }
    let token = administer(&stage, &admin, "token create shop").succeeded().stdout;
    restart_all(&mut stage, &certs, ["prefer", "warn"], &[&plain]).await;
    let status = administer(&stage, &admin, "security status");
    assert_eq!(status.code, 10, "{status:#?}");
    for words in [
        "not safe to set listener.client.tls.mode = require",
        "not safe to set security.authorization = enforce",
        "User:ANONYMOUS",
    ] {
        assert!(status.stdout.contains(words), "{words}: {status:#?}");
    }

    let builder = Client::builder(stage.cluster.bootstrap()).connect_timeout(WAIT_MAX);
    let builder = builder.tls(Tls::new().ca(admin.join("ca.pem")));
    let shop = builder.credentials(Credentials::token(token)).connect().await.unwrap();
    let shop = Sender::start(shop, "token").await;
    let billing = connect(&stage, Some(&certs.join("clients/billing"))).await.unwrap();
    let billing = Sender::start(billing, "certificate").await;
    let (sent_plain, secure) = (plain.finish().await, [&shop, &billing]);
    restart_all(&mut stage, &certs, ["require", "enforce"], &secure).await;
    let status = administer(&stage, &admin, "security status").succeeded().stdout;
    assert!(status.contains("every broker enforces ACLs"), "{status}");
    let rejected = connect(&stage, None).await.unwrap_err().to_string();
    assert!(rejected.contains("requires TLS"), "{rejected}");

    let old = stage.dir().join("old");
    fs::create_dir(&old).unwrap();
    for file in ["client.pem", "client.key"] {
        fs::copy(admin.join(file), old.join(file)).unwrap();
    }
    for (id, step) in (1..).zip(["add", "reissue", "retire"]) {
        let logged = [1, 2, 3].map(|id| log(&stage, id).len());
        run(&["security", "rotate-ca", dir, step]).succeeded();
        until("every broker has loaded the files", async || {
            (1..).zip(logged).all(|(id, from)| has_reloaded(&log(&stage, id)[from..]))
        })
        .await;
        // Open connections keep their certificates, so force new ones.
        restart(&mut stage, id, &secure).await;
    }
    fs::copy(admin.join("ca.pem"), old.join("ca.pem")).unwrap();
    let rejected = connect(&stage, Some(&old)).await.unwrap_err().to_string();
    assert!(rejected.contains("does not trust the CA that signed our certificate"), "{rejected}");

    let sent = [
        ("plain", sent_plain),
        ("token", shop.finish().await),
        ("certificate", billing.finish().await),
    ];
    let client = connect(&stage, Some(&admin)).await.unwrap();
    let stored = within("the topic is read", read_numbers(&client)).await;
    for (name, count) in sent {
        for key in 0..KEYS {
            let expected = Vec::from_iter(0..count);
            assert_eq!(stored[&format!("{name}-{key}")], expected, "{name}, key {key}");
        }
    }
}

/// A producer that sends the numbers 0, 1, 2 and so on to each key, and panics if a send fails.
struct Sender {
    acked: Arc<AtomicU32>,
    should_stop: Arc<AtomicBool>,
    task: JoinHandle<()>,
}

impl Sender {
    async fn start(client: Client, name: &'static str) -> Self {
        let producer = client.producer().build().await.unwrap();
        let (acked, should_stop) = (Arc::<AtomicU32>::default(), Arc::<AtomicBool>::default());
        let (count, stop) = (Arc::clone(&acked), Arc::clone(&should_stop));
        let task = tokio::spawn(async move {
            while !stop.load(Ordering::Relaxed) {
                let number = count.load(Ordering::Relaxed).to_string();
                let record =
                    |key| Record::to(TOPIC).key(format!("{name}-{key}")).value(number.clone());
                for sent in producer.send_all((0..KEYS).map(record).collect::<Vec<_>>()).await {
                    sent.unwrap();
                }
                count.fetch_add(1, Ordering::Relaxed);
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        });
        Self { acked, should_stop, task }
    }

    async fn wait_for_more_acks(&self) {
        let goal = self.acked.load(Ordering::Relaxed) + 5;
        until("more records are acked", async || {
            assert!(!self.task.is_finished(), "a send failed");
            self.acked.load(Ordering::Relaxed) >= goal
        })
        .await;
    }

    /// Returns how many numbers were acked.
    async fn finish(self) -> u32 {
        self.should_stop.store(true, Ordering::Relaxed);
        within("the producer stops", self.task).await.unwrap();
        self.acked.load(Ordering::Relaxed)
    }
}

async fn connect(stage: &Stage, files: Option<&Path>) -> Result<Client, Error> {
    let builder = Client::builder(stage.cluster.bootstrap()).connect_timeout(WAIT_MAX);
    let Some(dir) = files else { return builder.connect().await };
    let tls = Tls::new().ca(dir.join("ca.pem"));
    builder.tls(tls.certificate(dir.join("client.pem"), dir.join("client.key"))).connect().await
}

/// Runs a command over TLS with the token of the administrator, whose files are in `admin`.
fn administer(stage: &Stage, admin: &Path, line: &str) -> Ended {
    let [ca, token] = ["ca.pem", "token"].map(|name| admin.join(name).display().to_string());
    let flags =
        ["-b", &stage.cluster.bootstrap().join(","), "--tls-ca", &ca, "--token-file", &token];
    run(&Vec::from_iter(line.split_whitespace().chain(flags)))
}

/// Restarts each broker with a TLS mode on its client and internal listeners, and an authorization
/// mode.
async fn restart_all(
    stage: &mut Stage,
    certs: &Path,
    [mode, authorization]: [&str; 2],
    senders: &[&Sender],
) {
    for id in 1..=3 {
        let file = |name| certs.join(format!("broker-{id}/{name}")).display().to_string();
        let variables = [
            ("CLIENT_TLS_MODE", mode.to_owned()),
            ("CLIENT_TLS_CERT", file("server.pem")),
            ("CLIENT_TLS_KEY", file("server.key")),
            ("CLIENT_TLS_CLIENT_CA", file("clients-ca.pem")),
            ("CLIENT_TLS_CLIENT_AUTH", "optional".to_owned()),
            ("INTERNAL_TLS_MODE", mode.to_owned()),
            ("INTERNAL_TLS_CERT", file("broker.pem")),
            ("INTERNAL_TLS_KEY", file("broker.key")),
            ("INTERNAL_TLS_CLIENT_CA", file("brokers-ca.pem")),
        ];
        let variables = variables.map(|(name, value)| (format!("TIDELOG_LISTENER_{name}"), value));
        let security = [
            ("AUTHORIZATION", authorization.to_owned()),
            ("ADMIN_TOKEN_SHA256", fs::read_to_string(file("admin-token.sha256")).unwrap()),
            ("ADMINS", "User:CN=admin".to_owned()),
        ];
        let security = security.map(|(name, value)| (format!("TIDELOG_SECURITY_{name}"), value));
        stage.cluster.broker_mut(id).set_variables(variables.into_iter().chain(security).collect());
        restart(stage, id, senders).await;
    }
}

async fn restart(stage: &mut Stage, id: u32, senders: &[&Sender]) {
    stage.cluster.broker_mut(id).stop(WAIT_MAX).await.unwrap();
    stage.start_all().await;
    for sender in senders {
        sender.wait_for_more_acks().await;
    }
}

fn log(stage: &Stage, id: u32) -> String {
    fs::read_to_string(stage.cluster.broker(id).log()).unwrap()
}

fn has_reloaded(log: &str) -> bool {
    let reloads = || log.lines().filter(|line| line.contains("reloaded the TLS certificates"));
    ["client", "internal"].iter().all(|listener| reloads().any(|line| line.contains(listener)))
}

/// The numbers of each key, in the order of the log.
async fn read_numbers(client: &Client) -> BTreeMap<String, Vec<u32>> {
    let reader = client.reader().topic(TOPIC, Position::Earliest).until(Until::End);
    let (mut reader, mut numbers) = (reader.build().await.unwrap(), BTreeMap::<_, Vec<_>>::new());
    while let Some(record) = reader.recv().await.unwrap() {
        let [key, value] =
            [record.key, record.value].map(|it| String::from_utf8(it.unwrap().to_vec()).unwrap());
        numbers.entry(key).or_default().push(value.parse().unwrap());
    }
    numbers
}
