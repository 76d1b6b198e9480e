//! The files that are built into the binary. They need no login.

use std::hash::{DefaultHasher, Hash, Hasher};

use axum::extract::Request;
use axum::http::StatusCode;
use axum::http::header::{CACHE_CONTROL, CONTENT_TYPE, ETAG, IF_NONE_MATCH};
use axum::response::{IntoResponse, Response};

pub(crate) struct Asset {
    pub(crate) path: &'static str,
    content_type: &'static str,
    text: &'static str,
}

pub(crate) const ALL: &[Asset] = &[
    Asset {
        path: "/assets/console.css",
        content_type: "text/css; charset=utf-8",
        text: include_str!("assets/console.css"),
    },
    Asset {
        path: "/assets/console.js",
        content_type: "text/javascript; charset=utf-8",
        text: include_str!("assets/console.js"),
    },
    Asset {
        path: "/assets/icon.svg",
        content_type: "image/svg+xml",
        text: include_str!("assets/icon.svg"),
    },
    Asset {
        path: "/api/v1/openapi.json",
        content_type: "application/json",
        text: include_str!("assets/openapi.json"),
    },
];

impl Asset {
    /// The browser asks each time whether its copy is current, so an upgrade takes effect at once.
    pub(crate) fn respond(&self, request: &Request) -> Response {
        let mut hasher = DefaultHasher::new();
        self.text.hash(&mut hasher);
        let tag = format!("\"{:x}\"", hasher.finish());
        let headers =
            [(CONTENT_TYPE, self.content_type), (CACHE_CONTROL, "no-cache"), (ETAG, &tag)];
        match request.headers().get(IF_NONE_MATCH).is_some_and(|known| *known == tag) {
            true => (StatusCode::NOT_MODIFIED, headers).into_response(),
            false => (headers, self.text).into_response(),
        }
    }
}
