//! Assembles the messages that a client publishes, sends them, and confirms them.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_util::future::FutureExt;
use tidelog_amqp_wire::{Method, Payload, ReplyCode};
use tidelog_listener::limits::{self, Backoff};
use tidelog_listener::{Error, Limit, Reservation};
use tidelog_types::ErrorCode;
use tokio::time::Instant;

use super::routed::Address;
use super::{Channel, Context};
use crate::fault::Fault;

pub(super) const BASIC_PUBLISH: (u16, u16) = (60, 40);

pub(super) const SHARE_EXCEEDED: &str =
    "the connection's unfinished and uncommitted messages exceed half of limits.receive_bytes";

/// The publishing side of a channel.
#[derive(Debug, Default)]
pub(super) struct Publishing {
    incoming: Option<Incoming>,
    /// The number of the last publish, once the client has asked for confirms.
    sequence: Option<u64>,
    unconfirmed: BTreeSet<u64>,
}

/// A message whose frames are arriving.
#[derive(Debug)]
struct Incoming {
    address: Address,
    /// For how long the broker has been ready to read its frames.
    waited: Duration,
    content: Option<Content>,
}

#[derive(Debug)]
struct Content {
    properties: Bytes,
    body: BytesMut,
    missing_bytes: usize,
    memory: Memory,
}

/// A message's bytes in the broker's receive budget, and in its connection's share of that.
#[derive(Debug)]
struct Memory {
    of_broker: Reservation,
    of_connection: Reservation,
}

/// The result of a publish or of a commit.
#[derive(Debug)]
pub(crate) struct Published {
    pub(crate) channel: u16,
    pub(super) outcome: Outcome,
}

#[derive(Debug)]
pub(super) enum Outcome {
    /// With the message's number, if the channel has confirms.
    Message(Option<u64>, Result<(), Error>),
    Commit(Result<(), Fault>),
}

impl Publishing {
    pub(super) fn begin(&mut self, address: Address) {
        self.incoming = Some(Incoming { address, waited: Duration::ZERO, content: None });
    }

    pub(super) const fn expects_content(&self) -> bool {
        self.incoming.is_some()
    }

    pub(super) fn select_confirms(&mut self) {
        self.sequence.get_or_insert(0);
    }

    pub(super) const fn has_confirms(&self) -> bool {
        self.sequence.is_some()
    }

    /// A message that never ends would hold its memory forever.
    pub(super) fn check_timeout(&mut self, waited: Duration) -> Result<(), Fault> {
        let Some(incoming) = &mut self.incoming else { return Ok(()) };
        incoming.waited += waited;
        match incoming.waited > limits::MESSAGE_TIMEOUT {
            true => Err(Fault::precondition("timed out waiting for the rest of a message")),
            false => Ok(()),
        }
    }
}

impl Channel {
    /// Takes a frame that follows `basic.publish`, and publishes the message after its last one.
    pub(super) async fn receive_content(
        &mut self,
        cx: &mut Context,
        payload: Payload,
    ) -> Result<(), Fault> {
        let content = self.publishing.incoming.as_mut().map(|incoming| &mut incoming.content);
        let content = match (content, payload) {
            (Some(None), Payload::Header(bytes, _))
                if bytes > limits::AMQP_BODY_BYTES_MAX as u64 =>
            {
                let max = limits::AMQP_BODY_BYTES_MAX;
                return Err(Fault::precondition(format!(
                    "message size {bytes} is larger than the maximum of {max}"
                )));
            }
            (Some(content @ None), Payload::Header(bytes, properties)) => {
                let of_broker = cx.core.receive_memory(cx.memory.account());
                let mut memory = Memory { of_broker, of_connection: cx.receive_share.empty() };
                reserve(cx, &mut memory, properties.len()).await?;
                // Copy the properties, or they would keep the whole read buffer in memory.
                let (properties, body) = (Bytes::copy_from_slice(&properties), BytesMut::new());
                content.insert(Content { properties, body, missing_bytes: bytes as usize, memory })
            }
            (Some(Some(content)), Payload::Body(part)) => {
                let too_long =
                    || Fault::new(ReplyCode::FrameError, "the body is longer than its header says");
                content.missing_bytes =
                    content.missing_bytes.checked_sub(part.len()).ok_or_else(too_long)?;
                reserve(cx, &mut content.memory, part.len()).await?;
                content.body.extend_from_slice(&part);
                content
            }
            _ => {
                let text = "a message must be basic.publish, a content header and its body frames";
                return Err(Fault::new(ReplyCode::UnexpectedFrame, text));
            }
        };
        if content.missing_bytes > 0 {
            return Ok(());
        }
        let incoming = self.publishing.incoming.take().expect("content belongs to a message");
        self.publish(cx, incoming).await
    }

    /// Confirms finished publishes and commits. Without confirms, a failure is an error of the channel.
    pub(crate) fn confirm(&mut self, cx: &Context, results: Vec<Published>) -> Result<(), Fault> {
        let (unconfirmed, mut acked, mut lost) =
            (&mut self.publishing.unconfirmed, Vec::new(), Ok(()));
        for Published { outcome, .. } in results {
            let (sequence, result) = match outcome {
                Outcome::Message(sequence, result) => (sequence, result),
                Outcome::Commit(result) => {
                    self.is_committing = false;
                    lost = lost.and(result);
                    if lost.is_ok() {
                        cx.outbox.push(self.number, &Method::TxCommitOk {});
                    }
                    continue;
                }
            };
            sequence.inspect(|sequence| _ = unconfirmed.remove(sequence));
            match (sequence, result) {
                (Some(sequence), Ok(())) => acked.push(sequence),
                (Some(delivery_tag), Err(error)) if error.retriable || is_overflow(&error) => {
                    cx.outbox.push(
                        self.number,
                        &Method::BasicNack { delivery_tag, multiple: false, requeue: false },
                    );
                }
                // The full queue is set to reject publishes. Without publisher confirms, the broker
                // drops the message and keeps the channel open.
                (None, Err(error)) if is_overflow(&error) => {}
                // A nack could not say what is wrong with the message.
                (_, Err(error)) => {
                    lost = lost.and(Err(Fault { cause: BASIC_PUBLISH, ..error.into() }))
                }
                (None, Ok(())) => {}
            }
        }
        // One frame acks everything below the oldest pending publish, unless that would cover a failure.
        let oldest =
            if lost.is_ok() { unconfirmed.first().copied().unwrap_or(u64::MAX) } else { 0 };
        acked.sort_unstable();
        let (prefix, rest) = acked.split_at(acked.partition_point(|sequence| *sequence < oldest));
        let acks = prefix
            .last()
            .map(|last| (last, prefix.len() > 1))
            .into_iter()
            .chain(rest.iter().map(|it| (it, false)));
        for (&delivery_tag, multiple) in acks {
            cx.outbox.push(self.number, &Method::BasicAck { delivery_tag, multiple });
        }
        if lost.is_err() {
            // Later acks must not cover it either.
            unconfirmed.insert(0);
        }
        lost
    }

    async fn publish(&mut self, cx: &mut Context, incoming: Incoming) -> Result<(), Fault> {
        let Content { properties, mut body, memory, .. } =
            incoming.content.expect("the message is complete");
        if self.transaction.is_some() && body.capacity() > body.len() {
            // The buffer may be twice as large as the body, and only the body is accounted for.
            body = BytesMut::from(&body[..]);
        }
        let routed = self.route(cx, incoming.address, properties, body.freeze()).await?;
        if let Some(transaction) = &mut self.transaction {
            // This frees the receive budget, or an idle transaction could stall all producers.
            drop(memory.of_broker);
            return transaction.add_message(cx, routed, memory.of_connection).await;
        }
        routed.return_if_unroutable(cx, self.number);
        let sent = routed.send().await?;
        self.publishing.sequence = self.publishing.sequence.map(|last| last + 1);
        let (channel, sequence) = (self.number, self.publishing.sequence);
        self.publishing.unconfirmed.extend(sequence);
        let published = move |result| {
            drop(memory);
            Published { channel, outcome: Outcome::Message(sequence, result) }
        };
        match sent {
            Some(sent) => cx.publishes.push(sent.map(published).boxed()),
            None => cx.published.push(published(Ok(()))),
        }
        Ok(())
    }
}

fn is_overflow(error: &Error) -> bool {
    error.error_code() == Ok(ErrorCode::QueueFull)
}

/// Enlarges a reservation, or fails with `exceeded`. The connection's own pending publishes and commits
/// may hold the memory, so this waits for them first.
pub(super) async fn grow_share(
    cx: &mut Context,
    reservation: &mut Reservation,
    bytes: usize,
    exceeded: &str,
) -> Result<(), Fault> {
    if reservation.grow(bytes) {
        return Ok(());
    }
    cx.finish_publishes().await;
    reservation.grow(bytes).then_some(()).ok_or_else(|| {
        cx.core.limits().report(Limit::ReceiveBytes, Some(exceeded));
        Fault::new(ReplyCode::ResourceError, exceeded)
    })
}

/// Waits for memory. The broker does not read meanwhile, which slows the client down.
async fn reserve(cx: &mut Context, memory: &mut Memory, bytes: usize) -> Result<(), Fault> {
    grow_share(cx, &mut memory.of_connection, bytes, SHARE_EXCEEDED).await?;
    let mut waiting = None;
    while !memory.of_broker.grow(bytes) {
        let (backoff, deadline) = waiting.get_or_insert_with(|| {
            cx.core.limits().report(Limit::ReceiveBytes, None);
            (Backoff::default(), Instant::now() + limits::MESSAGE_TIMEOUT)
        });
        // The connection's own pending publishes may hold the memory.
        cx.finish_publishes().await;
        if !backoff.wait(*deadline).await {
            return Err(Fault::new(
                ReplyCode::ResourceError,
                "no memory for the message (limits.receive_bytes)",
            ));
        }
    }
    Ok(())
}
