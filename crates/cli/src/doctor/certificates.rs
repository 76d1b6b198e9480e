//! Checks the certificates of the listeners that use TLS.

use std::net::IpAddr;
use std::time::SystemTime;

use tidelog_broker::{Config, StartError, TlsListener};
use tidelog_terminal::with_sources;
use tidelog_tls::{Certificate, format_time};

use super::finding::Finding;

const CHECK: &str = "certificates";
const RENEW: &str = "replace the files, for example with `tidelog security issue`";
const RENEW_CA: &str = "replace it, or remove it from the file if no client needs it";

/// Returns at least one finding for each listener that uses TLS.
pub(super) fn inspect(config: &Config) -> Vec<Finding> {
    TlsListener::read_all(config).flat_map(|listener| judge(listener, config)).collect()
}

fn judge(listener: Result<TlsListener, StartError>, config: &Config) -> Vec<Finding> {
    let listener = match listener {
        Ok(listener) => listener,
        Err(error) => return vec![Finding::fail(CHECK, with_sources(&error), RENEW)],
    };
    let (name, chain) = (listener.id(), listener.chain());
    let subject = format!("the certificate of the {name} listener");
    let mut findings = Vec::new();
    let host = listener.unnamed_host(config);
    findings.extend(host.map(|host| wrong_host(&subject, chain.leaf(), &host)));
    if let Some(defect) = chain.leaf().defect_as_server() {
        let advice = "until then, the command line and the Rust client reject it";
        findings.push(Finding::warn(CHECK, format!("{subject} {defect}"), advice));
    }
    findings.extend(validity(&subject, chain.leaf(), RENEW));
    for ca in chain.issuers() {
        let subject = format!("the CA {} in the {name} listener's chain", ca.distinguished_name);
        findings.extend(validity(&subject, ca, RENEW_CA));
    }
    if findings.is_empty() {
        let seen = format!("{subject} is valid until {}", format_time(chain.not_after()));
        findings.push(match chain.leaf().is_self_signed() {
            true => Finding::note(CHECK, seen, "it is self-signed, so clients need it as their CA"),
            false => Finding::ok(CHECK, seen),
        });
    }
    findings
}

fn wrong_host(subject: &str, certificate: &Certificate, host: &str) -> Finding {
    let names = certificate.hosts.join(", ");
    let names = if names.is_empty() { "no host" } else { &names };
    let seen = format!("{subject} is not valid for the advertised host {host} (it names {names})");
    let kind = if host.parse::<IpAddr>().is_ok() { "IP" } else { "DNS" };
    let command = match certificate.is_self_signed() {
        true => format!("openssl req -x509 -addext subjectAltName={kind}:{host}"),
        false => "tidelog security issue --host".to_owned(),
    };
    let advice = format!(
        "clients will reject it: advertise one of its hosts, or add this one with `{command}`"
    );
    Finding::fail(CHECK, seen, advice)
}

/// Warns of a certificate that is due for renewal or not valid now.
fn validity(subject: &str, certificate: &Certificate, advice: &str) -> Option<Finding> {
    let (start, end) = (format_time(certificate.not_before), format_time(certificate.not_after));
    let seen = match SystemTime::now() {
        now if now < certificate.not_before => format!("{subject} is not valid until {start}"),
        now if now > certificate.not_after => format!("{subject} expired at {end}"),
        now if now > certificate.renew_by() => format!("{subject} expires soon, at {end}"),
        _ => return None,
    };
    Some(Finding::warn(CHECK, seen, advice))
}
