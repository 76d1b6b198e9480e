//! Checks the certificates of the listeners that use TLS.

use std::time::{Duration, SystemTime};

use tidelog_broker::{Settings, StartError, TlsListener};
use tidelog_tls::format_time;

use super::finding::Finding;
use crate::terminal::chain;

const CHECK: &str = "certificates";
const RENEW: &str = "replace the files, for example with `tidelog security issue`";
/// How long before its expiry a certificate gets a warning.
const EXPIRY_WARNING: Duration = Duration::from_secs(30 * 24 * 60 * 60);

/// Returns one finding for each listener that uses TLS.
pub(super) fn inspect(config: &Settings) -> Vec<Finding> {
    TlsListener::read_all(config).map(|listener| judge(listener, config)).collect()
}

fn judge(listener: Result<TlsListener, StartError>, config: &Settings) -> Finding {
    let listener = match listener {
        Ok(listener) => listener,
        Err(error) => return Finding::fail(CHECK, chain(&error), RENEW),
    };
    let certificate = listener.certificate();
    let subject = format!("the certificate of the {} listener", listener.name());
    if let Some(host) = listener.unnamed_host(config) {
        let names = certificate.hosts.join(", ");
        let names = if names.is_empty() { "no host" } else { &names };
        let seen =
            format!("{subject} is not valid for the advertised host {host} (it names {names})");
        let advice = "clients will reject it: advertise one of its hosts, or add this one with \
                      `tidelog security issue --host`";
        return Finding::fail(CHECK, seen, advice);
    }
    let expires = format_time(certificate.not_after);
    match certificate.not_after < SystemTime::now() + EXPIRY_WARNING {
        true => Finding::warn(CHECK, format!("{subject} expires soon, at {expires}"), RENEW),
        false => Finding::ok(CHECK, format!("{subject} is valid until {expires}")),
    }
}
