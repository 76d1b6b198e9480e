//! `tidelog security`, the TLS options of the command line, and `tidelog dev --secure`.

use std::fs;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant, SystemTime};

use tidelog::local::free_ports;
use tidelog_tls::{Authority, KeyFiles, Subject};

use crate::command::{Ended, run_command, tidelog};

const FAILED: i32 = 1;
const USAGE: i32 = 2;
const UNAUTHENTICATED: i32 = 5;
const UNHEALTHY: i32 = 10;

/// A process that is killed when the test ends.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        // The process may already have exited.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Builds a command that runs in `dir`, which also holds its contexts.
fn command(dir: &Path, line: &str) -> Command {
    let mut command = tidelog(&Vec::from_iter(line.split_whitespace()));
    command.current_dir(dir).env("TIDELOG_CONFIG", dir.join("contexts.toml"));
    command
}

fn run(dir: &Path, line: &str) -> Ended {
    run_command(command(dir, line), b"")
}

/// Runs `security init` for one broker on free ports. Returns the output and the client address.
fn init(dir: &Path) -> (String, String) {
    let ports = free_ports(8).unwrap();
    let said = run(dir, &format!("security init pki --brokers 1@127.0.0.1:{}", ports[7]));
    let said = said.succeeded().stdout;
    let file = dir.join("pki/broker-1/tidelog.toml");
    let texts = [said, fs::read_to_string(&file).unwrap()];
    let [said, config] = texts.map(|text| {
        let moves = [7071, 8071, 9092, 5672, 9324, 8080, 8081].into_iter().zip(&ports);
        moves.fold(text, |text, (from, to)| move_port(&text, from, *to))
    });
    fs::write(file, config + "\n[storage]\nfree_min = \"0B\"\n").unwrap();
    (said, format!("127.0.0.1:{}", ports[0]))
}

/// Replaces a port, but not the first digits of a longer one.
fn move_port(text: &str, from: u16, to: u16) -> String {
    let from = format!(":{from}");
    let mut parts = text.split(&from);
    let first = parts.next().unwrap().to_owned();
    parts.fold(first, |moved, rest| match rest.starts_with(|c: char| c.is_ascii_digit()) {
        true => format!("{moved}{from}{rest}"),
        false => format!("{moved}:{to}{rest}"),
    })
}

/// Returns the arguments of the printed command that starts with `start`.
fn suggested<'a>(said: &'a str, start: &str) -> &'a str {
    let mut commands = said.lines().filter_map(|line| line.trim().strip_prefix("tidelog "));
    commands.find(|line| line.starts_with(start)).unwrap()
}

#[test]
fn the_commands_that_init_prints_give_a_cluster_that_requires_credentials() {
    let temporary = tempfile::tempdir().unwrap();
    let dir = temporary.path();
    let (said, address) = init(dir);
    let mut server = command(dir, &format!("{} --exit-with-parent", suggested(&said, "server")));
    let _server = Running(server.stdin(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap());
    run(dir, suggested(&said, "context add")).succeeded();
    let deadline = Instant::now() + Duration::from_secs(60);
    while run(dir, "cluster health").code != 0 {
        assert!(Instant::now() < deadline, "{:#?}", run(dir, "cluster health"));
        std::thread::sleep(Duration::from_millis(50));
    }

    let status = run(dir, "security status -o json").item();
    let listeners = status["brokers"][0]["listeners"].as_array().unwrap();
    let auth = Vec::from_iter(listeners.iter().map(|it| it["client_auth"].as_str().unwrap()));
    assert_eq!((&auth[..2], &auth[2..]), (&["optional", "required"][..], &["optional"; 6][..]));
    assert!(listeners.iter().all(|it| it["mode"] == "require" && it["expires"].is_string()));
    assert_eq!(status["next_steps"], serde_json::json!([]));
    assert_eq!(status["brokers"][0]["authorization"]["mode"], "enforce");
    // These open connections of their own: to the HTTP listener, and from a child process.
    run(dir, "debug bundle -f bundle.tar.gz").succeeded();
    run(dir, "demo --existing --records 100 --producers 1").succeeded();

    let other_name = address.replace("127.0.0.1", "localhost");
    let elsewhere = run(dir, &format!("topic list --context tidelog -b {other_name}"));
    assert!(elsewhere.stderr.contains("not sending the credentials"), "{elsewhere:#?}");
    assert_eq!(elsewhere.code, UNAUTHENTICATED);

    run(dir, "context delete tidelog -y").succeeded();
    let issued = run(dir, "security issue pki --client billing").succeeded().stdout;
    assert!(issued.contains("User:CN=billing"), "{issued}");
    let list = |flags: &str| run(dir, &format!("topic list -b {address} {flags}"));
    let ca = "--tls-ca pki/clients/billing/ca.pem";
    let cert = "--tls-cert pki/clients/billing/client.pem";
    list("").refused(FAILED, &["requires TLS", "--tls"]);
    list("--tls-ca pki/broker-1/brokers-ca.pem").refused(FAILED, &["trusted CA", "--tls-ca"]);
    list(ca).refused(UNAUTHENTICATED, &["--token-file"]);
    let admin = "--tls-cert pki/clients/admin/client.pem --tls-key pki/clients/admin/client.key";
    assert_eq!(
        run(dir, &format!("user whoami -o json -b {address} {ca} {admin}")).item()["admin"],
        true
    );
    list(&format!("{ca} {cert}")).refused(USAGE, &["--tls-key"]);
    list(&format!("{ca} {cert} --tls-key pki/clients/admin/client.key"))
        .refused(USAGE, &["does not match", "--tls-key"]);
    let mut with_variable = command(dir, &format!("topic list -b {address} {ca} {cert}"));
    with_variable.env("TIDELOG_TLS_KEY", "pki/clients/billing/keystore.pem");
    assert_eq!(run_command(with_variable, b"").succeeded().stderr, "");
}

#[test]
fn doctor_and_check_find_unusable_certificates() {
    let temporary = tempfile::tempdir().unwrap();
    let dir = temporary.path();
    init(dir);
    let pki = |name: &str| dir.join("pki").join(name);
    let check = || run(dir, "server --check -c pki/broker-1/tidelog.toml");
    let finds = |words: &str| {
        let checked = check();
        assert!(checked.code == USAGE && checked.stderr.contains(words), "{checked:#?}");
    };
    let renew = |flags: &str| run(dir, &format!("security issue pki --broker {flags}")).succeeded();
    assert_eq!(check().succeeded().stderr, "");

    let ca = KeyFiles::new(pki("ca/clients-ca-1.pem"), pki("ca/clients-ca-1.key"));
    let (ca, now, hour) =
        (Authority::load(&ca).unwrap(), SystemTime::now(), Duration::from_secs(3600));
    for (host, end, words) in
        [("127.0.0.1", now - hour, "expired at"), ("elsewhere", now + hour, "advertised host")]
    {
        let issued = ca.issue(Subject::Server(&[host.to_owned()]), now - 2 * hour..end).unwrap();
        fs::write(pki("broker-1/server.pem"), issued.cert).unwrap();
        fs::write(pki("broker-1/server.key"), issued.key).unwrap();
        finds(words);
    }
    renew("1 --days 29");
    assert_eq!(check().succeeded().stderr, "", "a new certificate is not due, however short");
    let hosts = ["127.0.0.1".to_owned()];
    let old = ca.issue(Subject::Server(&hosts), now - 5 * hour..now + hour).unwrap();
    fs::write(pki("broker-1/server.pem"), old.cert).unwrap();
    fs::write(pki("broker-1/server.key"), old.key).unwrap();
    assert!(check().succeeded().stderr.contains("expires soon"));

    renew("2@127.0.0.1");
    fs::copy(pki("broker-2/broker.key"), pki("broker-1/broker.key")).unwrap();
    finds("does not match");
    fs::copy(pki("broker-2/broker.pem"), pki("broker-1/broker.pem")).unwrap();
    finds("names broker 2");
    // The other brokers are not contacted: broker 1 is the only initial broker.
    let doctor = run(dir, "doctor -c pki/broker-1/tidelog.toml");
    assert_eq!(doctor.code, UNHEALTHY, "{doctor:#?}");
    assert!(doctor.stdout.contains("names broker 2") && doctor.stdout.contains("expires soon"));
}

#[test]
fn a_secure_dev_cluster_works_with_the_commands_that_it_prints() {
    let temporary = tempfile::tempdir().unwrap();
    let dir = temporary.path();
    let mut dev = command(dir, "dev --secure --nodes 3 --free-ports --dir cluster");
    let mut dev = Running(dev.stdin(Stdio::null()).stdout(Stdio::piped()).spawn().unwrap());
    let lines = BufReader::new(dev.0.stdout.as_mut().unwrap()).lines().map(Result::unwrap);
    let said = Vec::from_iter(lines.take_while(|line| !line.contains("Ctrl-C"))).join("\n");
    assert!(said.contains("security.protocol=SSL"), "{said}");
    let create = suggested(&said, "topic create");
    run(dir, create).succeeded();

    let flags = &create[create.find(" -b ").unwrap()..];
    let status = run(dir, &format!("security status -o json {flags}")).item();
    assert_eq!(status["brokers"].as_array().unwrap().len(), 3);
    let step = |listener| serde_json::json!({"listener": listener, "mode": "accept", "safe": true, "obstacles": []});
    assert_eq!(status["next_steps"], serde_json::json!([step("http"), step("console")]));
}
