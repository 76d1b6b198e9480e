//! The validity and the renewal time of certificates with intermediate CAs.

use std::fs;
use std::ops::Range;
use std::time::{Duration, SystemTime};

use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};
use tempfile::TempDir;
use tidelog_tls::{ClientCheck, Error, KeyFiles, ServerTls};

use crate::ca::{HOUR, assert_fails};

/// The start of a test, in whole seconds like the times in certificates.
struct Clock(SystemTime);

/// A name with its key.
struct Party {
    params: CertificateParams,
    key: KeyPair,
}

impl Clock {
    fn new() -> Self {
        let seconds = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs();
        Self(SystemTime::UNIX_EPOCH + Duration::from_secs(seconds))
    }

    fn at(&self, hours: i32) -> SystemTime {
        let distance = HOUR * hours.unsigned_abs();
        if hours < 0 { self.0 - distance } else { self.0 + distance }
    }

    /// Returns the certificate of `subject` as PEM.
    fn sign(&self, subject: &Party, issuer: &Party, hours: Range<i32>) -> String {
        let mut params = subject.params.clone();
        params.not_before = self.at(hours.start).into();
        params.not_after = self.at(hours.end).into();
        let issuer = Issuer::from_params(&issuer.params, &issuer.key);
        params.signed_by(&subject.key, &issuer).unwrap().pem()
    }
}

fn party(name: &str) -> Party {
    let mut params = CertificateParams::default();
    params.distinguished_name = rcgen::DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    params.use_authority_key_identifier_extension = true;
    if name != "leaf" {
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    }
    Party { params, key: KeyPair::generate().unwrap() }
}

fn load(leaf: &Party, chain: &[&str], client_ca: Option<&str>) -> Result<ServerTls, Error> {
    let dir = TempDir::new().unwrap();
    let write = |name: &str, text: &str| {
        fs::write(dir.path().join(name), text).unwrap();
        dir.path().join(name)
    };
    let cert = write("chain.pem", &chain.concat());
    let files = KeyFiles::new(cert, write("key", &leaf.key.serialize_pem()));
    let clients = client_ca.map_or(ClientCheck::None, |ca| ClientCheck::Optional(write("ca", ca)));
    ServerTls::load(files, clients, None)
}

#[test]
fn an_intermediate_that_is_not_valid_now_is_refused() {
    let (clock, [root, mid, leaf]) = (Clock::new(), ["root", "mid", "leaf"].map(party));
    let own = clock.sign(&leaf, &mid, -1..9);
    for (hours, expected) in [(-9..-1, "expired at 2"), (1..9, "is not valid until 2")] {
        let loaded = load(&leaf, &[&own, &clock.sign(&mid, &root, hours)], None);
        assert_fails(
            loaded,
            &format!("chain.pem: intermediate CA CN=mid: the certificate {expected}"),
        );
    }
}

#[test]
fn the_chain_expires_with_its_first_certificate() {
    let (clock, [root, mid, leaf]) = (Clock::new(), ["root", "mid", "leaf"].map(party));
    let (own, issuer) = (clock.sign(&leaf, &mid, -1..9), clock.sign(&mid, &root, -1..5));
    let top = clock.sign(&root, &root, -1..3);
    let expiry = |chain: &[&str], ca| load(&leaf, chain, ca).unwrap().chain().not_after();
    assert_eq!(expiry(&[&own], None), clock.at(9));
    assert_eq!(expiry(&[&own, &issuer], None), clock.at(5));
    assert_eq!(expiry(&[&own, &top, &issuer], None), clock.at(3));
    assert_eq!(expiry(&[&own, &issuer], Some(&top)), clock.at(3));
}

#[test]
fn certificates_that_no_peer_uses_do_not_count() {
    let (clock, [root, mid, leaf]) = (Clock::new(), ["root", "mid", "leaf"].map(party));
    let chain = [
        clock.sign(&leaf, &mid, -1..9),
        clock.sign(&mid, &root, -9..-1),
        clock.sign(&mid, &root, -1..5),
        clock.sign(&party("mid"), &root, -1..7),
        clock.sign(&party("other"), &root, -9..-1),
    ];
    let loaded = load(&leaf, &chain.each_ref().map(String::as_str), None).unwrap();
    assert_eq!(loaded.chain().not_after(), clock.at(5));
}

#[test]
fn an_expired_cross_signature_is_reported_but_not_refused() {
    let (clock, [old, root, mid, leaf]) = (Clock::new(), ["old", "root", "mid", "leaf"].map(party));
    let (own, issuer) = (clock.sign(&leaf, &mid, -1..9), clock.sign(&mid, &root, -1..9));
    let loaded = load(&leaf, &[&own, &issuer, &clock.sign(&root, &old, -9..-1)], None);
    assert_eq!(loaded.unwrap().chain().not_after(), clock.at(-1));
}

#[test]
fn each_certificate_is_due_by_its_own_lifetime() {
    let (clock, [root, mid, leaf]) = (Clock::new(), ["root", "mid", "leaf"].map(party));
    let due = |own: Range<i32>, issuer: Range<i32>| {
        let (own, issuer) = (clock.sign(&leaf, &mid, own), clock.sign(&mid, &root, issuer));
        load(&leaf, &[&own, &issuer], None).unwrap().chain().renew_by()
    };
    assert_eq!(due(-1..24, -1..9999), clock.at(19));
    assert_eq!(due(-1..8760, -1..9999), clock.at(8760 - 720));
    // The CA expires after the leaf, but it takes longer to replace.
    assert_eq!(due(-1..24, -9999..48), clock.at(48 - 720));
}

#[test]
fn a_chain_in_the_wrong_order_is_explained() {
    let (clock, [root, leaf]) = (Clock::new(), ["root", "leaf"].map(party));
    let (own, top) = (clock.sign(&leaf, &root, -1..9), clock.sign(&root, &root, -1..9));
    assert_fails(load(&leaf, &[&top, &own], None), "belongs to certificate 2: move that one");
}
