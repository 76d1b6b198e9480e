//! The `/metrics` page, in Prometheus' text format.
//!
//! - `catalogue`: the core's metrics, each with its kind, labels and help; `docs/metrics.md` is generated from
//!   it and from those of the features.
//! - `page`: the text format.
//! - `broker`, `partitions`, `groups`, `transactions`, `tls`, `security`, `process`: collect the values.
//!
//! Apart from those in `counters`, values are collected only when the page is scraped.

mod broker;
mod catalogue;
mod family;
mod groups;
pub(crate) mod kafka;
mod page;
mod partitions;
mod process;
pub(crate) mod requests;
mod security;
mod tls;
mod transactions;

pub use self::catalogue::METRICS;
pub use self::family::{Family, Kind};
pub use self::page::Page;
use crate::Core;

/// The content type of a `/metrics` response: version 0.0.4 of Prometheus' text format.
pub const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

/// Starts a page with the current values of the core's metrics.
pub async fn page(core: &Core) -> Page {
    let mut page = Page::default();
    broker::show(&mut page, core);
    tls::show(&mut page, &core.tls);
    security::show(&mut page, &core.security);
    if let Some(cluster) = core.running() {
        broker::show_node(&mut page, core, &cluster);
        partitions::show(&mut page, &cluster).await;
        groups::show(&mut page, core, &cluster);
        transactions::show(&mut page, core, &cluster);
    }
    process::show(&mut page);
    page
}
