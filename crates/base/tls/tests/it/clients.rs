//! Handshakes between a client and a listener.

use std::fs;
use std::io;
use std::time::{Duration, SystemTime};

use tidelog_tls::{ALPN_GRPC, ClientCheck, ClientTls, RELOAD_INTERVAL, ServerTls, Subject};
use tokio::io::{AsyncWriteExt, duplex};

use crate::ca::{Ca, HOUR, assert_fails, valid};

/// Returns the client's result, and the subject that the server saw.
async fn shake(
    client: &ClientTls,
    host: &str,
    server: &ServerTls,
) -> (io::Result<()>, io::Result<Option<String>>) {
    let (near, far) = duplex(1 << 16);
    let accept = async {
        let (mut stream, certificate) = server.accept(far).await?;
        stream.write_all(b"settings").await?;
        Ok((stream, certificate.map(|certificate| certificate.subject)))
    };
    let (connected, accepted) = tokio::join!(client.connect(host, near), accept);
    (connected.map(drop), accepted.map(|(_, subject)| subject))
}

fn server(ca: &Ca, clients: ClientCheck) -> ServerTls {
    ServerTls::load(ca.server("s", valid()), clients, Some(ALPN_GRPC)).unwrap()
}

fn client(ca: &Ca, signer: Option<&Ca>) -> ClientTls {
    let files = signer.map(|signer| signer.issue("c", Subject::Client("alice"), valid()));
    ClientTls::load(Some(ca.path("ca.pem")), files).unwrap()
}

#[tokio::test(start_paused = true)]
async fn client_checks_the_ca_and_the_host() {
    let (ca, other) = (Ca::new(), Ca::new());
    let server = server(&ca, ClientCheck::None);
    for host in ["a.test", "[::1]"] {
        shake(&client(&ca, None), host, &server).await.0.unwrap();
    }
    let wrong_host = shake(&client(&ca, None), "b.test", &server).await.0;
    assert_fails(wrong_host, "certificate is not valid for host b.test (it names a.test, ::1)");
    let (connected, accepted) = shake(&client(&other, None), "a.test", &server).await;
    assert_fails(connected, "the broker's certificate was not signed by a trusted CA");
    assert_fails(accepted, "the client does not trust the CA");
}

#[tokio::test(start_paused = true)]
async fn listener_checks_client_certificates_as_configured() {
    let (ca, other) = (Ca::new(), Ca::new());
    let optional = server(&ca, ClientCheck::Optional(ca.path("ca.pem")));
    let required = server(&ca, ClientCheck::Required(ca.path("ca.pem")));
    for server in [&optional, &required] {
        let subject = shake(&client(&ca, Some(&ca)), "a.test", server).await.1.unwrap();
        assert_eq!(subject.as_deref(), Some("CN=alice"));
        let (connected, accepted) = shake(&client(&ca, Some(&other)), "a.test", server).await;
        assert_fails(connected, "the broker does not trust the CA that signed our certificate");
        assert_fails(accepted, "the client's certificate was not signed by a trusted CA");
    }
    assert_eq!(shake(&client(&ca, None), "a.test", &optional).await.1.unwrap(), None);
    let (connected, accepted) = shake(&client(&ca, None), "a.test", &required).await;
    assert_fails(connected, "the broker requires a client certificate");
    assert_fails(accepted, "the client sent no certificate");
}

#[tokio::test]
async fn certificate_that_expires_while_in_use_is_rejected() {
    let (ca, expiry) = (Ca::new(), SystemTime::now() + Duration::from_secs(3));
    let server = ServerTls::load(ca.server("s", expiry - HOUR..expiry), ClientCheck::None, None);
    tokio::time::sleep(Duration::from_secs(4)).await;
    let connected = shake(&client(&ca, None), "a.test", &server.unwrap()).await.0;
    assert_fails(connected, "the broker's certificate expired at 2");
}

#[tokio::test(start_paused = true)]
async fn plaintext_server_is_recognized() {
    let (near, mut far) = duplex(1 << 16);
    far.write_all(&[0, 0, 0, 4, 0, 0, 0, 0, 0]).await.unwrap();
    let connected = client(&Ca::new(), None).connect("a.test", near).await;
    assert_fails(connected, "the broker does not use TLS on this port");
}

#[tokio::test(start_paused = true)]
async fn client_picks_up_a_ca_that_is_added_to_its_bundle() {
    let (old, new) = (Ca::new(), Ca::new());
    let (client, server) = (client(&old, None), server(&new, ClientCheck::None));
    assert_fails(shake(&client, "a.test", &server).await.0, "trusted CA");
    let bundle = [&old, &new].map(|ca| fs::read(ca.path("ca.pem")).unwrap()).concat();
    fs::write(old.path("ca.pem"), bundle).unwrap();
    tokio::time::advance(RELOAD_INTERVAL).await;
    shake(&client, "a.test", &server).await.0.unwrap();
}
