//! Turns a complete message into a record, and finds the queues that get it.

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use prost::Message;
use tidelog_amqp_wire::{Method, Properties, ReplyCode};
use tidelog_listener::Error;
use tidelog_listener::auth::Principal;
use tidelog_listener::config::AuthorizationMode;
use tidelog_proto::v1::{Record, RecordHeader};
use tidelog_queues::Routes;
use tokio::time::Instant;

use super::{Channel, Context, REPLY_TO};
use crate::extra_keys::ExtraKeys;
use crate::fault::Fault;
use crate::header_frame;
use crate::message::to_record;

/// How often at most an unroutable message makes a connection check that its bindings are current.
const REFRESH_INTERVAL: Duration = Duration::from_secs(1);

/// An estimate of the memory that even an empty message takes.
const MESSAGE_OVERHEAD_BYTES: usize = 256;

/// The arguments of `basic.publish`.
#[derive(Debug)]
pub(super) struct Address {
    pub(super) exchange: String,
    pub(super) routing_key: String,
    pub(super) is_mandatory: bool,
}

/// A message whose queues are known, and that none of them has yet.
#[derive(Debug)]
pub(super) struct Routed {
    record: Record,
    routes: Routes,
    /// The method and the encoded properties that give an unroutable, mandatory message back.
    returned: Option<Box<(Method, Bytes)>>,
}

impl Channel {
    pub(super) async fn route(
        &mut self,
        cx: &mut Context,
        Address { exchange, routing_key, is_mandatory }: Address,
        mut encoded: Bytes,
        body: Bytes,
    ) -> Result<Routed, Fault> {
        let mut properties = Properties::decode(encoded.clone())?;
        check_user(cx, &properties)?;
        let extra_keys = ExtraKeys::take(&mut properties)?;
        if self.resolve_reply_to(&mut properties)? || extra_keys.blind.is_some() {
            encoded = properties.encode();
            // The decoded values share the old buffer, whose `BCC` no budget would account for.
            properties = Properties::decode(encoded.clone())?;
        }
        let mut record = to_record(&exchange, &routing_key, &properties, encoded, body)?;
        extra_keys.store_in(&mut record);
        let (name, blind_keys) = (cx.name(&exchange), extra_keys.blind.unwrap_or_default());
        let mut routes = cx.queues.routes(&name, &record, &blind_keys).await?;
        if routes.is_empty() && cx.refreshed_at.is_none_or(|time| time.elapsed() > REFRESH_INTERVAL)
        {
            cx.queues.refresh().await?;
            cx.refreshed_at = Some(Instant::now());
            routes = cx.queues.routes(&name, &record, &blind_keys).await?;
        }
        let returned = (routes.is_empty() && is_mandatory).then(|| {
            let (code, text) = (ReplyCode::NoRoute as u16, ReplyCode::NoRoute.name().to_owned());
            let method = Method::BasicReturn { code, text, exchange, routing_key };
            Box::new((method, header_frame::encode(properties, cx.frame_bytes_max)))
        });
        Ok(Routed { record, routes, returned })
    }

    /// Replaces the pseudo-queue with the channel's reply queue. Returns whether it did.
    fn resolve_reply_to(&self, properties: &mut Properties) -> Result<bool, Fault> {
        if properties.reply_to.as_deref() != Some(REPLY_TO.as_bytes()) {
            return Ok(false);
        }
        let missing =
            || Fault::precondition("the channel does not consume from amq.rabbitmq.reply-to");
        let queue = self.consuming.reply_queue().ok_or_else(missing)?;
        properties.reply_to = Some(queue.to_owned().into());
        Ok(true)
    }
}

impl Routed {
    /// Fails if one of the queues would refuse the message now, for a reason other than its length.
    pub(super) fn check(&self) -> Result<(), Fault> {
        Ok(self.routes.check(&self.record)?)
    }

    /// The bytes of the body and of the headers.
    pub(super) fn content_bytes(&self) -> usize {
        self.record.encoded_len()
    }

    /// An estimate of the memory that the message takes in addition to its content.
    pub(super) fn overhead_bytes(&self) -> usize {
        let headers = self.record.headers.capacity() * size_of::<RecordHeader>();
        let returned = self.returned.as_deref().map_or(0, |(_, properties)| properties.len());
        MESSAGE_OVERHEAD_BYTES + headers + returned + self.routes.memory_bytes()
    }

    /// Counts a message that has no queue, and gives it back to its publisher if it is mandatory.
    pub(super) fn return_if_unroutable(&self, cx: &Context, channel: u16) {
        if self.routes.is_empty() {
            cx.queues.count_unroutable();
        }
        if let Some((method, properties)) = self.returned.as_deref() {
            let body = self.record.value.as_deref().unwrap_or_default();
            cx.outbox.push_message(channel, method, properties, body);
        }
    }

    /// Queues the copies. `None` means that the message has no queue.
    pub(super) async fn send(self) -> Result<Option<BoxFuture<'static, Result<(), Error>>>, Fault> {
        Ok(self.routes.send(&self.record).await?)
    }
}

/// As in RabbitMQ, consumers can trust `user_id`.
fn check_user(cx: &Context, properties: &Properties) -> Result<(), Fault> {
    let Some(claimed) = &properties.user_id else { return Ok(()) };
    match &cx.queues.session().caller().principal {
        Principal::User(user) if user.as_bytes() == claimed => Ok(()),
        Principal::Anonymous if cx.core.authorization() == AuthorizationMode::Off => Ok(()),
        _ => Err(Fault::precondition("the user_id property is not the authenticated user")),
    }
}
