//! Sends one request to many brokers at once.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use tidelog_types::BrokerId;
use tracing::debug;

use super::Cluster;
use super::forward::{ForwardError, Rpc};

/// The outcome of [`Cluster::ask_all`]. Each broker that was asked is in one of the two maps.
#[derive(Debug)]
pub struct Replies<T> {
    pub responses: BTreeMap<BrokerId, T>,
    pub silent: BTreeMap<BrokerId, ForwardError>,
}

impl<T> Replies<T> {
    /// One line for each broker that is missing from a status report.
    pub fn problems(&self) -> Vec<String> {
        self.silent
            .iter()
            .map(|(broker, err)| format!("broker {broker} did not report: {err}"))
            .collect()
    }
}

impl Cluster {
    /// Sends `request` once to each of `brokers` except this one.
    pub async fn ask_all<R: Rpc>(
        &self,
        brokers: impl IntoIterator<Item = BrokerId>,
        request: &R,
        timeout: Duration,
    ) -> Replies<R::Response> {
        let others = Vec::from_iter(brokers.into_iter().filter(|broker| *broker != self.me.broker));
        let results =
            join_all(others.iter().map(|broker| self.forward(*broker, request, timeout))).await;
        let mut replies = Replies { responses: BTreeMap::new(), silent: BTreeMap::new() };
        for (broker, result) in others.into_iter().zip(results) {
            match result {
                Ok(response) => {
                    replies.responses.insert(broker, response);
                }
                Err(err) => {
                    debug!(%broker, method = R::PATH, %err, "a broker did not respond");
                    replies.silent.insert(broker, err);
                }
            }
        }
        replies
    }
}
