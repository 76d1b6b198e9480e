//! Opens a connection: negotiates its limits, and authenticates the client (section 2.2.4).

use std::time::Duration;

use tidelog_amqp_wire::{FRAME_BYTES_MIN, Method, Payload, ReplyCode, Table, Value};
use tidelog_auth::Credentials;
use tidelog_listener::{Authenticator, Core, Session, limits};

use crate::fault::{Ended, Fault};
use crate::transport::{Frames, Outbox};

/// What the broker proposes. These are RabbitMQ's defaults.
const CHANNEL_MAX: u16 = 2_047;
const FRAME_BYTES_MAX: u32 = 128 << 10;
const HEARTBEAT_SECONDS: u16 = 60;

/// RabbitMQ's extensions that the broker supports.
const CAPABILITIES: [&str; 7] = [
    "authentication_failure_close",
    "basic.nack",
    "consumer_cancel_notify",
    "direct_reply_to",
    "exchange_exchange_bindings",
    "per_consumer_qos",
    "publisher_confirms",
];

/// The result of the handshake.
pub(crate) struct Opened {
    pub(crate) session: Session,
    /// The namespace of the virtual host's queues and exchanges.
    pub(crate) namespace: String,
    pub(crate) channel_max: u16,
    pub(crate) frame_bytes_max: usize,
    pub(crate) heartbeat: Option<Duration>,
    /// Whether the client understands that the broker cancels a consumer.
    pub(crate) accepts_cancel: bool,
    /// Whether the client expects a new prefetch count to reach its running consumers.
    pub(crate) resizes_consumers: bool,
}

pub(crate) async fn open(
    core: &Core,
    authenticator: &Authenticator,
    frames: &mut Frames,
    outbox: &Outbox,
) -> Result<Opened, Ended> {
    if !frames.speaks_our_protocol().await? {
        outbox.push_protocol_header();
        return Err(Ended::Broken("the client does not speak AMQP 0-9-1".to_owned()));
    }
    // A JWT may not fit into the smallest frame.
    frames.bytes_max = limits::UNAUTHENTICATED_BYTES_MAX;
    outbox.push(0, &start());
    let Method::ConnectionStartOk { properties, mechanism, response, .. } = next(frames).await?
    else {
        return Err(unexpected("connection.start-ok"));
    };
    let session = login(authenticator, &properties, &mechanism, &response).await?;

    let (channel_max, frame_max) = (CHANNEL_MAX, FRAME_BYTES_MAX);
    outbox
        .push(0, &Method::ConnectionTune { channel_max, frame_max, heartbeat: HEARTBEAT_SECONDS });
    let Method::ConnectionTuneOk { channel_max, frame_max, heartbeat } = next(frames).await? else {
        return Err(unexpected("connection.tune-ok"));
    };
    let channel_max = negotiate("channel_max", channel_max.into(), 1, CHANNEL_MAX.into())? as u16;
    frames.bytes_max =
        negotiate("frame_max", frame_max, FRAME_BYTES_MIN as u32, FRAME_BYTES_MAX)? as usize;
    let heartbeat = (heartbeat > 0).then(|| Duration::from_secs(heartbeat.into()));
    outbox.tune(frames.bytes_max, heartbeat);

    let Method::ConnectionOpen { virtual_host, .. } = next(frames).await? else {
        return Err(unexpected("connection.open"));
    };
    // Outdated bindings would route messages wrongly, so send the client to another broker.
    if let Some(reason) = core.not_ready() {
        return Err(Fault::new(
            ReplyCode::ConnectionForced,
            format!("the broker is not ready: {reason}"),
        )
        .into());
    }
    outbox.push(0, &Method::ConnectionOpenOk { reserved: String::new() });
    let namespace = if ["", "/"].contains(&&*virtual_host) {
        String::new()
    } else {
        format!("vhost:{virtual_host}")
    };
    let accepts_cancel = matches!(properties.get("capabilities"),
        Some(Value::Table(it)) if it.get("consumer_cancel_notify") == Some(&Value::Bool(true)));
    // Celery raises the count for each task that it holds until a due time. It sets the global flag
    // only for a server that calls itself RabbitMQ, so here such tasks would stall the worker.
    let resizes_consumers = properties.get("product").and_then(Value::as_text) == Some("py-amqp");
    let frame_bytes_max = frames.bytes_max;
    Ok(Opened {
        session,
        namespace,
        channel_max,
        frame_bytes_max,
        heartbeat,
        accepts_cancel,
        resizes_consumers,
    })
}

/// The release of RabbitMQ that Tidelog is tested against. Clients read the property `version` as
/// RabbitMQ's, and some refuse to start below a minimum.
const COMPATIBLE_RELEASE: &str = "4.2.0";

fn start() -> Method {
    let capabilities = CAPABILITIES.into_iter().map(|name| (name, Value::Bool(true))).collect();
    let properties = [
        ("capabilities", Value::Table(capabilities)),
        ("product", "Tidelog".into()),
        ("tidelog_version", env!("CARGO_PKG_VERSION").into()),
        ("version", COMPATIBLE_RELEASE.into()),
    ];
    let (mechanisms, locales) = ("PLAIN AMQPLAIN EXTERNAL ANONYMOUS".into(), "en_US".into());
    Method::ConnectionStart {
        major: 0,
        minor: 9,
        properties: properties.into_iter().collect(),
        mechanisms,
        locales,
    }
}

async fn login(
    authenticator: &Authenticator,
    client: &Table,
    mechanism: &str,
    response: &[u8],
) -> Result<Session, Fault> {
    let credentials = match mechanism {
        "PLAIN" => Some(Credentials::from_plain(response)),
        "AMQPLAIN" => Some(Credentials::from_plain(&to_plain(response).unwrap_or_default())),
        "EXTERNAL" | "ANONYMOUS" => None,
        _ => {
            let text = format!("mechanism {mechanism:?} is not supported: use PLAIN or EXTERNAL");
            return Err(Fault::new(ReplyCode::AccessRefused, text));
        }
    };
    let name =
        ["connection_name", "product"].into_iter().find_map(|key| client.get(key)?.as_text());
    Ok(authenticator.login(credentials, &format!("{:.255}", name.unwrap_or_default())).await?)
}

/// Converts an AMQPLAIN response to a PLAIN one. Some clients use AMQPLAIN whatever the broker offers.
fn to_plain(response: &[u8]) -> Option<Vec<u8>> {
    let fields = Table::decode_fields(response.to_vec().into()).ok()?;
    let (user, password) = (fields.get("LOGIN")?.as_text()?, fields.get("PASSWORD")?.as_text()?);
    Some(format!("\0{user}\0{password}").into_bytes())
}

/// 0 means that the client has no limit of its own.
fn negotiate(what: &str, chosen: u32, min: u32, max: u32) -> Result<u32, Fault> {
    match chosen {
        0 => Ok(max),
        _ if (min..=max).contains(&chosen) => Ok(chosen),
        _ => Err(Fault::new(
            ReplyCode::NotAllowed,
            format!("{what} is {chosen}, but must be from {min} to {max}"),
        )),
    }
}

async fn next(frames: &mut Frames) -> Result<Method, Ended> {
    loop {
        let frame = frames.next().await?;
        match (frame.channel, frame.payload) {
            (0, Payload::Heartbeat) => {}
            (0, Payload::Method(Method::ConnectionClose { .. })) => return Err(Ended::ByClient),
            (0, Payload::Method(method)) => return Ok(method),
            _ => return Err(unexpected("a method on channel 0")),
        }
    }
}

fn unexpected(expected: &str) -> Ended {
    Fault::new(ReplyCode::CommandInvalid, format!("expected {expected}")).into()
}
