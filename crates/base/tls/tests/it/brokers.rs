//! Handshakes between brokers.

use std::io;

use tidelog_tls::{BrokerTls, ClientCheck, ServerTls, Subject};
use tidelog_types::BrokerId;
use tokio::io::duplex;

use crate::ca::{Ca, assert_fails, valid};

fn broker(ca: &Ca, cluster: &str, id: u32) -> BrokerTls {
    BrokerTls::load(ca.broker(&format!("{cluster}{id}"), cluster, id), ca.path("ca.pem")).unwrap()
}

/// Returns the caller's result, and the id that the listener saw.
async fn shake(
    caller: &BrokerTls,
    expected: Option<u32>,
    listener: &BrokerTls,
) -> (io::Result<()>, io::Result<u32>) {
    let (near, far) = duplex(1 << 16);
    let (connected, accepted) =
        tokio::join!(caller.connect(expected.map(BrokerId), near), listener.accept(far));
    (connected.map(drop), accepted.map(|(_, certificate)| certificate.broker.unwrap().id().0))
}

#[tokio::test(start_paused = true)]
async fn both_brokers_check_the_name_in_the_certificate() {
    let ca = Ca::new();
    let (one, two) = (broker(&ca, "shop", 1), broker(&ca, "shop", 2));
    for expected in [Some(2), None] {
        let (connected, accepted) = shake(&one, expected, &two).await;
        assert_eq!((connected.unwrap(), accepted.unwrap()), ((), 1));
    }
    assert_fails(shake(&one, Some(3), &two).await.0, "names broker 2, not broker 3");

    let stranger = broker(&ca, "bank", 1);
    assert_fails(shake(&stranger, None, &two).await.1, "is for cluster bank, not shop");
    let (near, far) = duplex(1 << 16);
    let server = ServerTls::load(ca.files("bank1"), ClientCheck::None, None).unwrap();
    let (connected, _accepted) = tokio::join!(one.connect(None, near), server.accept(far));
    assert_fails(connected, "is for cluster bank, not shop");

    let (connected, accepted) = shake(&broker(&Ca::new(), "shop", 1), None, &two).await;
    assert_fails(connected, "was not signed by a trusted CA");
    assert_fails(accepted, "does not trust the CA");
}

#[tokio::test(start_paused = true)]
async fn server_certificate_from_the_same_ca_is_not_a_broker() {
    let ca = Ca::new();
    let server = ServerTls::load(ca.server("s", valid()), ClientCheck::None, None).unwrap();
    let ((near, far), one) = (duplex(1 << 16), broker(&ca, "shop", 1));
    let (connected, _accepted) = tokio::join!(one.connect(None, near), server.accept(far));
    assert_fails(connected, "the peer's certificate names no broker");
}

#[test]
fn broker_checks_its_own_certificate_as_its_peers_would() {
    let (ca, other) = (Ca::new(), Ca::new());
    let client = ca.issue("c", Subject::Client("alice"), valid());
    assert_fails(BrokerTls::load(client, ca.path("ca.pem")), "the certificate names no broker");
    let untrusted = BrokerTls::load(ca.broker("b", "shop", 1), other.path("ca.pem"));
    assert_fails(untrusted, "was not signed by a trusted CA (checked against");

    let one = broker(&ca, "shop", 1);
    ca.broker("shop1", "shop", 2);
    assert_fails(one.reload(), "broker/2, but this broker is tidelog://shop/broker/1");
    assert_eq!(one.name().id(), BrokerId(1));
}
