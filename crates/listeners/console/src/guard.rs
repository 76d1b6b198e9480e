//! Protects the console from other web sites that the user's browser has open.

use std::sync::Arc;

use axum::extract::Request;
use axum::http::header::{CACHE_CONTROL, HOST};
use axum::http::uri::Authority;
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use tidelog_listener::Core;
use tidelog_listener::config::AuthorizationMode;

use crate::Connection;

/// The page may use only its own scripts, styles and images, and no other page may frame it.
const CONTENT_SECURITY_POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; \
    img-src 'self'; connect-src 'self'; form-action 'self'; base-uri 'none'; frame-ancestors 'none'";

const RESPONSE_HEADERS: [(&str, &str); 5] = [
    ("content-security-policy", CONTENT_SECURITY_POLICY),
    ("x-content-type-options", "nosniff"),
    ("referrer-policy", "same-origin"),
    ("cross-origin-opener-policy", "same-origin"),
    ("cross-origin-resource-policy", "same-origin"),
];

pub(crate) async fn protect(request: Request, next: Next) -> Response {
    let (headers, state) = (request.headers(), connection(&request));
    let authority = text(headers, HOST.as_str()).unwrap_or_default();
    let host = authority.parse::<Authority>().ok();
    let host = host.as_ref().map_or("", |it| it.host().trim_matches(['[', ']']));
    let mut response = if !is_console_host(&state.console.core, host) {
        let message =
            "unknown host: use an IP address or localhost, or set listener.console.host\n";
        (StatusCode::MISDIRECTED_REQUEST, message).into_response()
    } else if is_cross_site(request.method(), headers, authority) {
        (StatusCode::FORBIDDEN, "the console refuses requests from other sites\n").into_response()
    } else {
        next.run(request).await
    };
    let headers = response.headers_mut();
    for (name, value) in RESPONSE_HEADERS {
        headers.insert(name, HeaderValue::from_static(value));
    }
    headers.entry(CACHE_CONTROL).or_insert(HeaderValue::from_static("no-store"));
    response
}

/// Whether the console answers requests for `host`, a name or an address without a port.
///
/// While anonymous clients have access, it answers only to known names. Otherwise a web page
/// could point a name of its own at the broker, and use it from the visitor's browser.
fn is_console_host(core: &Core, host: &str) -> bool {
    let settings = core.config();
    let bound = settings.console.bind.as_ref().map(|bind| bind.host.as_str());
    let mut names =
        [Some("localhost"), bound, settings.console.host.as_deref()].into_iter().flatten();
    (core.authorization() == AuthorizationMode::Enforce && !settings.security.anonymous_clients)
        || host.parse::<std::net::IpAddr>().is_ok()
        || names.any(|name| name.eq_ignore_ascii_case(host))
}

/// Another site may link to a page, and nothing more. Browsers send `Sec-Fetch-Site` only to TLS and
/// loopback addresses, but they send `Origin` with every POST. A request with neither is not from a
/// browser, or is a GET whose response the other site cannot read.
fn is_cross_site(method: &Method, headers: &HeaderMap, authority: &str) -> bool {
    match (text(headers, "sec-fetch-site"), text(headers, "origin")) {
        (Some("same-origin" | "none"), _) | (None, None) => false,
        (Some(_), _) => {
            method != Method::GET || text(headers, "sec-fetch-dest") != Some("document")
        }
        (None, Some(origin)) => origin.split_once("://").is_none_or(|(_, it)| it != authority),
    }
}

/// A header's value. One that is not ASCII counts as empty.
pub(crate) fn text<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    headers.get(name).map(|value| value.to_str().unwrap_or_default())
}

pub(crate) fn connection(request: &Request) -> Arc<Connection> {
    Arc::clone(request.extensions().get().expect("the listener adds the connection"))
}
