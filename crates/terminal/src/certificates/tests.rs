use std::fs;
use std::os::unix::fs::PermissionsExt;

use tidelog_core::{Config, TlsListener};
use tidelog_tls::Certificate;

use super::*;

fn init(root: &Path, brokers: &str) -> Result<Directory, Failure> {
    let specs: Vec<BrokerSpec> = brokers.split(',').map(|spec| spec.parse().unwrap()).collect();
    Directory::init(root, "shop", &specs, 90)
}

/// Loads a broker's configuration and certificates as the broker would.
fn settings(directory: &Directory, id: u32) -> Config {
    let file = directory.broker_dir(id).join("tidelog.toml");
    let settings = Config::load(Some(&file), std::iter::empty()).unwrap();
    let listeners: Vec<_> = TlsListener::read_all(&settings).map(Result::unwrap).collect();
    assert_eq!(listeners.len(), 8);
    assert!(listeners.iter().all(|listener| listener.unnamed_host(&settings).is_none()));
    settings
}

#[test]
fn brokers_on_one_machine_get_distinct_ports() {
    let dir = tempfile::tempdir().unwrap();
    let brokers = "1@localhost,2@127.0.0.1:7071,3@a.example,4@[2001:db8::1],5@a.example";
    let mut directory = init(dir.path(), brokers).unwrap();
    directory.issue_broker(&"6@a.example".parse().unwrap(), &[], None).unwrap();
    let ports = |id| settings(&directory, id).listener.client.bind.port;
    assert_eq!([1, 2, 3, 4, 5, 6].map(ports), [7072, 7073, 7071, 7071, 7072, 7073]);
    assert_eq!(settings(&directory, 6).seeds.len(), 5);
}

#[test]
fn a_directory_of_an_earlier_release_gets_further_brokers() {
    let dir = tempfile::tempdir().unwrap();
    init(dir.path(), "1@a").unwrap();
    let manifest = dir.path().join("ca/cluster.toml");
    let text = fs::read_to_string(&manifest).unwrap();
    let is_new =
        |line: &&str| ["amqp", "sqs", "console", "registry"].iter().any(|it| line.starts_with(it));
    let (new, old): (Vec<_>, Vec<_>) = text.lines().partition(is_new);
    assert_eq!(new.len(), 4);
    fs::write(&manifest, old.join("\n")).unwrap();
    let mut directory = Directory::open(dir.path()).unwrap();
    directory.issue_broker(&"2@a".parse().unwrap(), &[], None).unwrap();
    assert_eq!(settings(&directory, 2).listener.client.bind.port, 7072);
}

#[test]
fn keys_are_private_and_never_overwritten() {
    let dir = tempfile::tempdir().unwrap();
    init(dir.path(), "1@a").unwrap();
    for key in [
        "ca/brokers-ca-1.key",
        "broker-1/server.key",
        "clients/admin/keystore.pem",
        "clients/admin/token",
    ] {
        let mode = fs::metadata(dir.path().join(key)).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600, "{key}");
    }
    assert!(init(dir.path(), "2@b").unwrap_err().to_string().contains("already exists"));
    assert!(!dir.path().join("broker-2").exists());
}

#[test]
fn brokers_get_the_hash_of_the_current_admin_token() {
    let dir = tempfile::tempdir().unwrap();
    let mut directory = init(dir.path(), "1@a").unwrap();
    let read = |name: &str| fs::read_to_string(dir.path().join(name)).unwrap();
    let first = TokenHash::of(&read("clients/admin/token")).to_string();
    assert_eq!(read("broker-1/admin-token.sha256"), first);
    assert!(read("broker-1/tidelog.toml").contains(&first));
    assert!(read("broker-1/tidelog.toml").contains("data_dir = \"/var/lib/tidelog\""));
    assert!(!settings(&directory, 1).security.insecure);

    let file = directory.admin_token_file();
    assert!(create_admin_token(&file).unwrap_err().to_string().contains("already exists"));
    fs::remove_file(&file).unwrap();
    let second = create_admin_token(&file).unwrap().to_string();
    directory.issue_broker(&"2@b".parse().unwrap(), &[], None).unwrap();
    let joining = read("broker-2/tidelog.toml");
    assert!(joining.contains(&second) && !joining.contains(&first), "{joining}");
}

#[test]
fn invalid_input_writes_nothing() {
    let dir = tempfile::tempdir().unwrap();
    for (brokers, words) in [
        ("1@a,2@b", "1, 3 or 5"),
        ("1@a,2@b,1@c", "listed twice"),
        ("1@a:9,2@a:9,3@c", "uses port 9"),
        ("1@a,2@b,3", "needs a host"),
        ("1@a,2@b,3@c..d", "neither a DNS name"),
    ] {
        let error = init(dir.path(), brokers).unwrap_err().to_string();
        assert!(error.contains(words), "{error}");
    }
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
    for spec in ["", "0@a", "a", "1@", "1@0.0.0.0", "1@a:0", "1@a:70000", "1@::1"] {
        assert!(spec.parse::<BrokerSpec>().is_err(), "{spec}");
    }
    for name in ["", ".", "..", "../x", "/x", "a/b", "-a"] {
        assert!(client_name(name).is_err(), "{name}");
    }
}

#[test]
fn a_renewal_keeps_the_hosts_and_does_not_backdate_the_internal_certificate() {
    let dir = tempfile::tempdir().unwrap();
    let started = SystemTime::now() - Duration::from_secs(1);
    let mut directory = init(dir.path(), "1@a").unwrap();
    let read = |name| Certificate::read(&dir.path().join("broker-1").join(name)).unwrap();
    assert!(read("broker.pem").not_before < started);
    let spec = "1".parse().unwrap();
    directory.issue_broker(&spec, &["10.0.0.1".to_owned()], None).unwrap();
    Directory::open(dir.path()).unwrap().issue_broker(&spec, &[], None).unwrap();
    assert_eq!(read("server.pem").hosts, ["a", "10.0.0.1"]);
    assert!(read("broker.pem").not_before >= started);
}

#[test]
fn a_rotation_runs_in_order_and_keeps_other_cas() {
    let (dir, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let directory = init(dir.path(), "1@a").unwrap();
    init(other.path(), "1@a").unwrap();
    let bundle = |root: &Path| fs::read_to_string(root.join("clients/admin/ca.pem")).unwrap();
    let (old, foreign) = (bundle(dir.path()), bundle(other.path()));
    let edited = old.replace('\n', "\r\n") + &foreign;
    fs::write(dir.path().join("clients/admin/ca.pem"), edited).unwrap();
    let steps = [Step::Add, Step::Reissue, Step::Retire];
    let rotate = |step| Directory::open(dir.path()).unwrap().rotate(step);
    for (step, cas) in steps.into_iter().zip([3, 3, 2]) {
        for wrong in steps.into_iter().filter(|wrong| *wrong != step) {
            assert!(rotate(wrong).unwrap_err().to_string().contains("out of order"));
        }
        rotate(step).unwrap();
        assert_eq!(bundle(dir.path()).matches("BEGIN").count(), cas);
        settings(&directory, 1);
    }
    assert!(bundle(dir.path()).starts_with(&foreign));
    assert!(!dir.path().join("ca/clients-ca-1.key").exists());
}
