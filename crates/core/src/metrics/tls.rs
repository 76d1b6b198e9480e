//! The metrics of the listeners that accept TLS.

use std::time::{SystemTime, UNIX_EPOCH};

use super::catalogue as m;
use super::page::Page;
use crate::tls::{Tls, TlsListener};

pub(super) fn show(page: &mut Page, tls: &Tls) {
    let each = |value: fn(&TlsListener) -> u64| {
        tls.listeners().map(move |listener| ([listener.label()], value(listener)))
    };
    page.many(&m::TLS_EXPIRY, each(|listener| seconds(listener.chain().not_after())));
    page.many(&m::TLS_RENEWAL, each(|listener| seconds(listener.chain().renew_by())));
    page.many(&m::TLS_RELOAD_FAILED, each(|it| it.problem().is_some().into()));
    page.many(&m::TLS_REJECTED, each(|it| it.rejected_connections.value()));
    page.many(&m::TLS_PLAINTEXT, each(|it| it.plaintext_connections.value()));
}

fn seconds(time: SystemTime) -> u64 {
    time.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs()
}
