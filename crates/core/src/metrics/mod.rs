//! The `/metrics` page, in Prometheus' text format.
//!
//! - `catalogue`: every metric, with its kind, labels and help; `docs/metrics.md` is generated from
//!   it.
//! - `page`: the text format.
//! - `broker`, `partitions`, `groups`, `transactions`, `queues`, `mirrors`, `remote`, `tls`, `security`, `process`: collect the values.
//!
//! Apart from those in `counters`, values are collected only when the page is scraped.

mod broker;
mod catalogue;
mod groups;
pub(crate) mod kafka;
mod mirrors;
mod page;
mod partitions;
mod process;
mod queues;
#[cfg(test)]
mod reference;
mod remote;
pub(crate) mod requests;
mod security;
mod tls;
mod transactions;

use crate::core::Core;
use page::Page;

/// The content type of a `/metrics` response: version 0.0.4 of Prometheus' text format.
pub const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

/// Renders the current values of all metrics.
pub(crate) async fn page(core: &Core) -> String {
    let mut page = Page::default();
    broker::show(&mut page, core);
    tls::show(&mut page, &core.tls);
    security::show(&mut page, &core.security);
    if let Some(cluster) = core.running() {
        broker::show_node(&mut page, core, &cluster);
        partitions::show(&mut page, &cluster).await;
        groups::show(&mut page, core, &cluster);
        transactions::show(&mut page, core, &cluster);
        queues::show(&mut page, core);
        mirrors::show(&mut page, core, &cluster);
        remote::show(&mut page, core, &cluster);
    }
    process::show(&mut page);
    page.text()
}
