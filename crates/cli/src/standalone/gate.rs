//! Holds back connections until the broker is ready for tests.

use std::io;
use std::net::SocketAddr;

use futures_util::future::{BoxFuture, pending};
use tidelog_broker::{BoxedIo, Listener, Network, TcpNetwork};
use tidelog_text::{Endpoint, HostPort};
use tokio::sync::watch;

/// A TCP network whose listeners accept nothing before [`Gate::open`]. The operating system queues
/// the connections meanwhile, so an early client waits instead of failing.
///
/// The set-up listener does the opposite, and closes when the gate opens.
#[derive(Clone, Debug)]
pub(super) struct Gate {
    setup: Option<HostPort>,
    is_open: watch::Sender<bool>,
}

impl Gate {
    pub(super) fn new(setup: Option<HostPort>) -> Self {
        Self { setup, is_open: watch::Sender::new(false) }
    }

    pub(super) fn open(&self) {
        self.is_open.send_replace(true);
    }
}

impl Network for Gate {
    fn bind<'a>(
        &'a self,
        name: Endpoint,
        address: &'a HostPort,
    ) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        Box::pin(async move {
            let socket = TcpNetwork.bind(name, address).await?;
            if name == Endpoint::Internal {
                return Ok(socket);
            }
            Ok(Box::new(GatedListener {
                address: socket.address()?,
                socket: Some(socket),
                is_setup: self.setup.as_ref() == Some(address),
                is_open: self.is_open.clone(),
            }) as Box<dyn Listener>)
        })
    }
}

struct GatedListener {
    address: SocketAddr,
    /// `None` once the set-up listener has closed.
    socket: Option<Box<dyn Listener>>,
    is_setup: bool,
    is_open: watch::Sender<bool>,
}

impl Listener for GatedListener {
    fn address(&self) -> io::Result<SocketAddr> {
        Ok(self.address)
    }

    fn accept(&mut self) -> BoxFuture<'_, io::Result<BoxedIo>> {
        Box::pin(async move { Ok(self.accept_from().await?.0) })
    }

    fn accept_from(&mut self) -> BoxFuture<'_, io::Result<(BoxedIo, Option<SocketAddr>)>> {
        Box::pin(async move {
            let Some(socket) = &mut self.socket else { return pending().await };
            let mut changes = self.is_open.subscribe();
            // This listener holds a sender, so the channel cannot close.
            let opened = async { drop(changes.wait_for(|is_open| *is_open).await) };
            if !self.is_setup {
                opened.await;
                return socket.accept_from().await;
            }
            tokio::select! {
                biased;
                () = opened => {}
                accepted = socket.accept_from() => return accepted,
            }
            self.socket = None;
            pending().await
        })
    }
}
