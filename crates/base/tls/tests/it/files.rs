//! Certificate files: the forms that are accepted, the errors, and reloading.

use std::fs;
use std::time::SystemTime;

use tidelog_tls::{Authority, ClientCheck, Error, KeyFiles, ServerTls, Subject};

use crate::ca::{Ca, HOUR, assert_fails, valid};

fn load(files: KeyFiles) -> Result<ServerTls, Error> {
    ServerTls::load(files, ClientCheck::None, None)
}

#[test]
fn files_are_read_as_editors_and_shells_save_them() {
    let ca = Ca::new();
    ca.server("s", valid());
    let [cert, key] = ["s.pem", "s.key"].map(|name| fs::read_to_string(ca.path(name)).unwrap());
    let both = format!("{cert}{key}");
    let utf16 = |text: &str| text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>();
    for bytes in [
        both.clone().into_bytes(),
        both.replace('\n', "\r\n").into_bytes(),
        both.replace('\n', " \n  ").into_bytes(),
        format!("\u{feff}{both}").into_bytes(),
        format!("{}{}", key.trim_end(), cert.trim_end()).into_bytes(),
        format!("Bag Attributes\n  friendlyName: é\n{both}").into_bytes(),
        utf16(&format!("\u{feff}{both}")),
    ] {
        fs::write(ca.path("both"), &bytes).unwrap();
        let loaded = load(KeyFiles::new(ca.path("both"), ca.path("both"))).unwrap();
        assert_eq!(loaded.certificate().hosts, ["a.test", "::1"]);
    }
}

#[test]
fn unusable_file_is_named_with_the_cause() {
    let (ca, now) = (Ca::new(), SystemTime::now());
    assert_fails(
        load(ca.server("old", now - HOUR * 2..now - HOUR)),
        "old.pem: the certificate expired at 2",
    );
    assert_fails(
        load(ca.server("new", now + HOUR..now + HOUR * 2)),
        "new.pem: the certificate is not valid until",
    );
    ca.server("s", valid());
    let key = fs::read_to_string(ca.path("s.key")).unwrap();
    fs::write(ca.path("locked"), key.replace("PRIVATE", "ENCRYPTED PRIVATE")).unwrap();
    fs::write(ca.path("cut"), &fs::read(ca.path("s.pem")).unwrap()[..200]).unwrap();
    fs::write(ca.path("huge"), vec![b'a'; 5 << 20]).unwrap();
    for (cert, key, expected) in [
        ("s.pem", "old.key", "old.key: the private key does not match the certificate in"),
        ("s.key", "s.pem", "s.key: no certificate in PEM format"),
        ("s.pem", "s.pem", "s.pem: no complete private key"),
        ("s.pem", "locked", "locked: the private key is encrypted"),
        ("cut", "s.key", "cut: the PEM text is truncated"),
        ("huge", "s.key", "huge: the file is larger than 4 MiB"),
        ("s.pem", "missing", "missing: cannot read the file"),
    ] {
        assert_fails(load(KeyFiles::new(ca.path(cert), ca.path(key))), expected);
    }
}

#[test]
fn reload_keeps_the_old_certificate_until_the_new_files_are_valid() {
    let ca = Ca::new();
    let server = load(ca.server("s", valid())).unwrap();
    assert!(!server.reload().unwrap());

    ca.issue("next", Subject::Server(&["b.test".to_owned()]), valid());
    fs::copy(ca.path("next.pem"), ca.path("s.pem")).unwrap();
    assert_fails(server.reload(), "does not match");
    assert!(server.certificate().is_valid_for("a.test"));

    fs::copy(ca.path("next.key"), ca.path("s.key")).unwrap();
    assert!(server.reload().unwrap());
    assert!(server.certificate().is_valid_for("b.test"));
    assert!(!server.certificate().is_valid_for("a.test"));
}

#[test]
fn certificate_expires_no_later_than_its_ca() {
    let (ca, now) = (Ca::new(), SystemTime::now());
    let authority = Authority::load(&ca.files("ca")).unwrap();
    let issued = authority.issue(Subject::Client("alice"), now..now + HOUR * 99).unwrap();
    assert!(issued.not_after <= now + HOUR * 9);
    assert!(!format!("{issued:?}{authority:?}").contains("PRIVATE"));
    let invalid = authority.issue(Subject::Server(&["a b".to_owned()]), valid());
    assert_fails(invalid, "\"a b\" is neither a DNS name nor an IP address");
}
