//! The network between one client and the brokers: long, slow, or cut off for a while.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use tidelog_client::{BoxedIo, Connector, Dial};
use tidelog_types::sync::MutexExt;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, duplex, split};
use tokio::sync::mpsc;
use tokio::time::sleep;

use super::scenario::Scenario;
use crate::bandwidth::{Bandwidth, PACKET_BYTES};
use crate::network::HostNetwork;
use crate::workload::now;

/// The client's socket buffer, which hides the progress of an upload.
const BUFFER_BYTES: usize = 1 << 20;

#[derive(Clone, Debug)]
pub(super) struct Link {
    network: HostNetwork,
    round_trip: Duration,
    up: Bandwidth,
    down: Bandwidth,
    /// When the last cut began and ends.
    cut: Arc<Mutex<Option<(Duration, Duration)>>>,
}

impl Link {
    pub(super) fn new(network: HostNetwork, scenario: &Scenario) -> Self {
        let [up, down] = [(); 2].map(|()| Bandwidth::default());
        [&up, &down].iter().for_each(|direction| direction.limit(scenario.bytes_per_second));
        Self { network, round_trip: scenario.round_trip, up, down, cut: Arc::default() }
    }

    /// Removes the delay and the limit.
    pub(super) fn direct(self) -> Self {
        Self {
            round_trip: Duration::ZERO,
            up: Bandwidth::default(),
            down: Bandwidth::default(),
            ..self
        }
    }

    pub(super) fn cut_for(&self, time: Duration) {
        *self.cut.locked() = Some((now(), now() + time));
    }

    pub(super) fn was_cut(&self) -> bool {
        self.cut.locked().is_some()
    }

    /// How long the link has been cut, if it is now.
    pub(super) fn cut_time(&self) -> Option<Duration> {
        self.cut.locked().filter(|(_, end)| now() < *end).map(|(start, _)| now() - start)
    }

    async fn wait_until_whole(&self) {
        while self.cut_time().is_some() {
            sleep(Duration::from_millis(100)).await;
        }
    }

    async fn carry(
        self,
        bandwidth: Bandwidth,
        mut from: impl AsyncRead + Unpin,
        mut to: impl AsyncWrite + Unpin,
    ) {
        let (packets, mut in_flight) = mpsc::unbounded_channel();
        let delay = self.round_trip / 2;
        let send = async move {
            let mut buffer = vec![0; if bandwidth.is_limited() { PACKET_BYTES } else { 64 << 10 }];
            while let Ok(length @ 1..) = from.read(&mut buffer).await {
                if bandwidth.is_limited() {
                    sleep(bandwidth.carry(length, now())).await;
                }
                if packets.send((now() + delay, buffer[..length].to_vec())).is_err() {
                    break;
                }
            }
        };
        let deliver = async move {
            while let Some((due, bytes)) = in_flight.recv().await {
                if due > now() {
                    sleep(due - now()).await;
                }
                self.wait_until_whole().await;
                if to.write_all(&bytes).await.is_err() {
                    return;
                }
            }
            self.wait_until_whole().await;
            drop(to.shutdown().await);
        };
        tokio::join!(send, deliver);
    }
}

impl Connector for Link {
    fn connect(&self, address: String) -> Dial {
        let link = self.clone();
        Box::pin(async move {
            link.wait_until_whole().await;
            sleep(link.round_trip * 3 / 2).await;
            let (from_broker, to_broker) = split(link.network.connect(address).await?);
            let (near, far) = duplex(BUFFER_BYTES);
            let (from_client, to_client) = split(far);
            tokio::spawn(link.clone().carry(link.up.clone(), from_client, to_broker));
            tokio::spawn(link.clone().carry(link.down.clone(), from_broker, to_client));
            Ok(Box::new(near) as BoxedIo)
        })
    }
}
