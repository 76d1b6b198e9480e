//! Serves one AMQP connection.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, FutureExt, join_all};
use futures_util::stream::StreamExt;
use tidelog_amqp_wire::{Frame, Method, Payload, ReplyCode};
use tidelog_listener::{Accepted, Acceptor, Authenticator, Core, Error, Limit, limits};
use tidelog_queues::ConsumerEvent;
use tidelog_types::CollectTree;
use tokio::sync::mpsc;
use tokio::time::{Instant, MissedTickBehavior, interval, timeout};
use tracing::debug;

use crate::channel::{Channel, Context, Published, channel_of_consumer};
use crate::fault::{Ended, Fault};
use crate::handshake::{self, Opened};
use crate::transaction_memory::TransactionMemory;
use crate::transport::{Frames, Outbox};

/// This much unsent data is part of a connection's own cost.
const OUTBOX_FREE_BYTES: usize = 8 << 10;

/// While this many publishes are pending, the broker stops reading.
const PUBLISHES_MAX: usize = 4_096;

/// While this many bytes are unwritten, the broker takes no more records from consumers. It stops
/// reading only much later, because a client may write acks before it reads on.
const DELIVERY_BACKLOG_BYTES: usize = 128 << 10;
const READ_BACKLOG_BYTES: usize = 8 << 20;

/// How often a connection checks its timeouts.
const TICK: Duration = Duration::from_secs(1);

/// How long the client has to confirm that the broker closes the connection.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

/// How long the client has to close the socket after `connection.close-ok`.
const LINGER_TIMEOUT: Duration = Duration::from_secs(10);

struct Connection<'a> {
    cx: Context,
    authenticator: &'a Authenticator,
    /// Completes when the client's credential is no longer valid.
    revoked: BoxFuture<'static, Error>,
    channel_max: u16,
    heartbeat: Option<Duration>,
    /// `None` is a channel that the broker has closed. Its frames are dropped until the client confirms.
    channels: BTreeMap<u16, Option<Channel>>,
    events: mpsc::Receiver<ConsumerEvent>,
}

/// Serves the connections of the AMQP listener.
pub fn serve(core: Arc<Core>, acceptor: Acceptor) -> BoxFuture<'static, ()> {
    let memory = Arc::new(TransactionMemory::new(&core));
    let serve = move |core, accepted| serve_connection(core, Arc::clone(&memory), accepted);
    Box::pin(acceptor.serve_each(core, serve))
}

/// Serves a connection until the client or the broker ends it.
async fn serve_connection(core: Arc<Core>, memory: Arc<TransactionMemory>, accepted: Accepted) {
    let (authenticator, accepted) = accepted.register(&core);
    let Accepted { io, peer, permit: _permit, .. } = accepted;
    let _open = core.amqp_counters().open_connection();
    let ((reading, writing), outbox) = (tokio::io::split(io), Arc::new(Outbox::default()));
    let mut frames = Frames::new(reading);
    let serve = async {
        let ended = run(&core, &authenticator, &memory, &mut frames, &outbox).await;
        let (peer, reason) = (peer.map(tracing::field::display), ended.reason());
        debug!(peer, reason, "closing an AMQP connection");
        say_goodbye(&core, ended, &mut frames, &outbox).await;
    };
    // After a write error, reading fails too. `serve` then finishes the pending publishes and acks.
    let write = async {
        match outbox.write(writing).await {
            Err(err) if err.kind() == std::io::ErrorKind::TimedOut => {}
            _ => tokio::time::sleep(limits::QUEUE_TIMEOUT).await,
        }
    };
    tokio::select! {
        biased;
        () = serve => {}
        () = write => {}
        () = core.closed() => {}
    }
}

async fn run(
    core: &Arc<Core>,
    authenticator: &Authenticator,
    memory: &TransactionMemory,
    frames: &mut Frames,
    outbox: &Arc<Outbox>,
) -> Ended {
    let opened = timeout(
        limits::AUTHENTICATION_TIMEOUT,
        handshake::open(core, authenticator, frames, outbox),
    );
    let mut connection = match opened.await {
        Ok(Ok(opened)) => Connection::new(core, authenticator, opened, outbox, memory),
        Ok(Err(ended)) => return ended,
        Err(_) => return Ended::Broken("the handshake timed out".to_owned()),
    };
    let Err(ended) = connection.handle_events(frames).await;
    // A stopping broker soon drops the socket, so it tells the client why before it cleans up.
    if let (Ended::Fault(fault), true) = (&ended, core.is_stopping()) {
        outbox.push(0, &fault.clone().into_close(0));
        outbox.close();
    }
    match (connection.close().await, ended) {
        (Some(lost), Ended::ByClient) => {
            Ended::Fault(Fault { code: ReplyCode::InternalError, ..lost })
        }
        (_, ended) => ended,
    }
}

async fn say_goodbye(core: &Core, ended: Ended, frames: &mut Frames, outbox: &Outbox) {
    match ended {
        Ended::ByClient => {
            outbox.push(0, &Method::ConnectionCloseOk {});
            outbox.tune(frames.bytes_max, None);
            // The client closes the socket. Go's amqp091 reports an error if the broker does it first.
            tokio::select! {
                biased;
                () = core.stopped() => {}
                _ = timeout(LINGER_TIMEOUT, frames.drain()) => {}
            }
        }
        Ended::Fault(fault) => {
            outbox.push(0, &fault.into_close(0));
            let is_confirmation = |frame: &Frame| {
                matches!(frame.payload, Payload::Method(Method::ConnectionCloseOk {}))
            };
            let confirmed =
                async { while frames.next().await.is_ok_and(|it| !is_confirmation(&it)) {} };
            drop(timeout(CLOSE_TIMEOUT, confirmed).await);
        }
        Ended::Broken(_) => {}
    }
    outbox.close();
    // Closing a socket with unread data resets it, and the client could lose the last frame.
    tokio::task::yield_now().await;
    drop(timeout(CLOSE_TIMEOUT, frames.drain()).await);
}

impl<'a> Connection<'a> {
    fn new(
        core: &Arc<Core>,
        authenticator: &'a Authenticator,
        opened: Opened,
        outbox: &Arc<Outbox>,
        memory: &TransactionMemory,
    ) -> Self {
        let (sender, events) = mpsc::channel(1);
        let cx = Context::new(core, &opened, outbox, memory, sender);
        Self {
            cx,
            authenticator,
            revoked: opened.session.revoked(),
            channel_max: opened.channel_max,
            heartbeat: opened.heartbeat,
            channels: BTreeMap::new(),
            events,
        }
    }

    async fn handle_events(
        &mut self,
        frames: &mut Frames,
    ) -> Result<std::convert::Infallible, Ended> {
        let mut stopped = self.cx.core.stopped().boxed();
        let (mut ticks, outbox) = (interval(TICK), Arc::clone(&self.cx.outbox));
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut memory = self.cx.memory.hold(0)?;
        loop {
            let (own, bytes) =
                (&self.cx.memory, || outbox.memory().saturating_sub(OUTBOX_FREE_BYTES));
            own.account()
                .wait_for_room(&[Limit::ClientBytes], || own.resize(&mut memory, bytes()))
                .await?;
            let unwritten = outbox.len();
            let delivers = unwritten < DELIVERY_BACKLOG_BYTES;
            let reads = unwritten < READ_BACKLOG_BYTES && self.cx.publishes.len() < PUBLISHES_MAX;
            tokio::select! {
                biased;
                () = &mut stopped => return Err(self.cx.core.unavailable("stopping").into()),
                error = &mut self.revoked => return Err(error.into()),
                Some(published) = self.cx.publishes.next() => self.cx.published.push(published),
                Some(event) = self.events.recv(), if delivers => {
                    let number = channel_of_consumer(event.tag);
                    if let Some(Some(channel)) = self.channels.get_mut(&number) {
                        let delivered = channel.deliver(&self.cx, event);
                        self.conclude(number, delivered).await?;
                    }
                }
                () = outbox.emptied(), if !delivers => {}
                frame = frames.next(), if reads => self.handle_frame(frame?).await?,
                _ = ticks.tick() => self.check_timeouts(frames, reads).await?,
            }
            self.confirm().await?;
        }
    }

    async fn handle_frame(
        &mut self,
        Frame { channel: number, payload, .. }: Frame,
    ) -> Result<(), Ended> {
        use Payload::Method as Is;
        if let Is(method) = &payload {
            self.cx.core.amqp_counters().count_request(method.name());
        }
        let error = |code, text: String| Err(Fault::new(code, text).into());
        match (self.channels.get_mut(&number), payload) {
            (_, Payload::Heartbeat) if number == 0 => {}
            (_, Is(Method::ConnectionClose { .. })) if number == 0 => return Err(Ended::ByClient),
            (_, Is(Method::ConnectionUpdateSecret { secret, .. })) if number == 0 => {
                self.update_secret(&secret).await?;
            }
            _ if number == 0 => {
                return error(ReplyCode::CommandInvalid, "unexpected frame on channel 0".into());
            }
            (None, Is(Method::ChannelOpen { .. })) if number <= self.channel_max => {
                self.channels.insert(number, Some(Channel::new(number)));
                self.cx
                    .outbox
                    .push(number, &Method::ChannelOpenOk { reserved: Default::default() });
            }
            (None, Is(Method::ChannelOpen { .. })) => {
                return error(
                    ReplyCode::NotAllowed,
                    format!("channel {number} is above channel_max"),
                );
            }
            // Both sides have closed the channel at once.
            (None, Is(Method::ChannelCloseOk {})) => {}
            (None, _) => {
                return error(ReplyCode::ChannelError, format!("channel {number} is not open"));
            }
            (Some(_), Is(Method::ChannelClose { .. })) => {
                if let Some(lost) = self.close_channel(number).await {
                    return Err(Fault { code: ReplyCode::InternalError, ..lost }.into());
                }
                self.cx.outbox.push(number, &Method::ChannelCloseOk {});
            }
            (Some(None), Is(Method::ChannelCloseOk {})) => drop(self.channels.remove(&number)),
            (Some(None), _) => {}
            (Some(Some(channel)), payload) => {
                let handled = channel.handle(&mut self.cx, payload).await;
                self.conclude(number, handled).await?;
            }
        }
        Ok(())
    }

    /// As in RabbitMQ, a refused secret closes the connection with 530.
    async fn update_secret(&mut self, secret: &[u8]) -> Result<(), Fault> {
        let session = self.cx.queues.session();
        match self.authenticator.renew(session, secret).await.map_err(Fault::from) {
            Err(fault) if fault.code.is_soft() => {
                return Err(Fault { code: ReplyCode::NotAllowed, ..fault });
            }
            renewed => renewed?,
        }
        self.revoked = session.revoked();
        self.cx.outbox.push(0, &Method::ConnectionUpdateSecretOk {});
        Ok(())
    }

    /// Passes the results of finished publishes to their channels.
    async fn confirm(&mut self) -> Result<(), Ended> {
        if self.cx.published.is_empty() {
            return Ok(());
        }
        for (number, fault) in self.confirm_now() {
            self.conclude(number, Err(fault)).await?;
        }
        Ok(())
    }

    /// Returns the first failure of each channel that has no confirms to report it with.
    fn confirm_now(&mut self) -> BTreeMap<u16, Fault> {
        while let Some(Some(published)) = self.cx.publishes.next().now_or_never() {
            self.cx.published.push(published);
        }
        let mut by_channel: BTreeMap<u16, Vec<Published>> = BTreeMap::new();
        self.cx
            .published
            .drain(..)
            .for_each(|it| by_channel.entry(it.channel).or_default().push(it));
        let confirm = |(number, results)| {
            let channel = self.channels.get_mut(&number)?.as_mut()?;
            Some((number, channel.confirm(&self.cx, results).err()?))
        };
        by_channel.into_iter().filter_map(confirm).collect_tree()
    }

    /// Closes a channel after its error, or passes on an error of the connection.
    async fn conclude(&mut self, number: u16, result: Result<(), Fault>) -> Result<(), Ended> {
        match result {
            Err(fault) if fault.code.is_soft() => {
                self.close_channel(number).await;
                self.channels.insert(number, None);
                self.cx.outbox.push(number, &fault.into_close(number));
                Ok(())
            }
            other => Ok(other?),
        }
    }

    /// Removes a channel once its publishes have ended. Returns the error of one that failed without
    /// the client knowing.
    async fn close_channel(&mut self, number: u16) -> Option<Fault> {
        self.cx.finish_publishes().await;
        let mut channel = self.channels.remove(&number)??;
        let own = self.cx.take_published(number);
        let lost = channel.confirm(&self.cx, own).err();
        channel.close().await;
        lost
    }

    async fn check_timeouts(&mut self, frames: &mut Frames, is_reading: bool) -> Result<(), Ended> {
        if !is_reading {
            frames.heard_at = Instant::now();
        }
        if self.heartbeat.is_some_and(|interval| frames.heard_at.elapsed() > 2 * interval + TICK) {
            return Err(Ended::Broken("the client has missed two heartbeats".to_owned()));
        }
        // Ticks are skipped while the broker is busy, so the client is not blamed for that time.
        let waited = if is_reading { TICK } else { Duration::ZERO };
        let check = |(number, channel): (&u16, &mut Option<Channel>)| {
            Some((*number, channel.as_mut()?.check_timeouts(waited).err()?))
        };
        for (number, fault) in Vec::from_iter(self.channels.iter_mut().filter_map(check)) {
            self.conclude(number, Err(fault)).await?;
        }
        Ok(())
    }

    /// Like [`Connection::close_channel`] for all channels. Also deletes the exclusive queues.
    async fn close(mut self) -> Option<Fault> {
        self.cx.finish_publishes().await;
        let lost = self.confirm_now().into_values().next();
        drop(self.events);
        join_all(self.channels.into_values().flatten().map(Channel::close)).await;
        self.cx.queues.close().await;
        lost
    }
}
