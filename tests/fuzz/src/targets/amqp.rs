//! Frames of AMQP 0-9-1, with their methods, tables and message properties.

use bytes::{Bytes, BytesMut};
use tidelog_amqp_wire::{
    DEPTH_MAX, DecodeError, FRAME_BYTES_MIN, Frame, Method, Payload, Properties, Table, Value,
    write_content, write_heartbeat,
};

use super::verdict;
use crate::engine::Target;

/// The bytes before a frame's payload.
const HEAD_BYTES: usize = 7;
const END: u8 = 0xCE;

/// The input is a connection's bytes after the protocol header. The verdict is that of its first
/// frame.
pub(super) const FRAME: Target = Target {
    name: "amqp-frame",
    samples: || [methods(), with_tables(), vec![login()]].concat(),
    run: |input| {
        let mut buffer = BytesMut::from(input);
        let first = next(&mut buffer);
        while matches!(next(&mut buffer), Ok(Some(_))) {}
        verdict(first, |name| name.unwrap_or("incomplete").into())
    },
    fix_up: Some(fix_framing),
    allocates: (16 * 1024, 512),
};

/// Decodes the next frame, checks that it survives a round trip, and returns its name.
fn next(buffer: &mut BytesMut) -> Result<Option<&'static str>, DecodeError> {
    let before = buffer.len();
    let Some(frame) = Frame::split_from(buffer, FRAME_BYTES_MIN)? else {
        assert_eq!(buffer.len(), before, "an incomplete frame stays in the buffer");
        return Ok(None);
    };
    Ok(Some(match &frame.payload {
        Payload::Method(method) => {
            let mut encoded = BytesMut::new();
            method.write_frame(frame.channel, &mut encoded);
            assert_eq!(Frame::split_from(&mut encoded, FRAME_BYTES_MIN)?.as_ref(), Some(&frame));
            if let Method::ConnectionStartOk { response, .. } = method {
                // The response of the mechanism AMQPLAIN is a table.
                Table::decode_fields(response.clone())?;
            }
            method.name()
        }
        Payload::Header(_, encoded) => {
            let properties = Properties::decode(encoded.clone())?;
            assert_eq!(Properties::decode(properties.encode()), Ok(properties));
            "header"
        }
        Payload::Body(_) => "body",
        _ => "heartbeat",
    }))
}

/// Makes the whole input one frame.
fn fix_framing(input: &mut [u8]) {
    let Some(size) = input.len().checked_sub(HEAD_BYTES + 1) else { return };
    input[3..HEAD_BYTES].copy_from_slice(&(size as u32).to_be_bytes());
    input[HEAD_BYTES + size] = END;
}

/// A frame of every method, with all arguments zero or empty. They are derived from the decoder, so
/// that a new method needs no sample.
fn methods() -> Vec<Vec<u8>> {
    let sample = |class: u8, id: u8| {
        for argument_bytes in 0..32 {
            let mut frame = vec![1, 0, 1, 0, 0, 0, 0, 0, class, 0, id];
            frame.resize(frame.len() + argument_bytes + 1, 0);
            fix_framing(&mut frame);
            match next(&mut BytesMut::from(&frame[..])) {
                Ok(_) => return Some(frame),
                Err(DecodeError::UnknownMethod(..)) => return None,
                Err(_) => {}
            }
        }
        panic!("method {id} of class {class} has no valid sample");
    };
    (0..=u8::MAX).flat_map(|class| (0..=u8::MAX).filter_map(move |id| sample(class, id))).collect()
}

/// A method and a message for each of two tables: one with every type, and one of the greatest
/// depth.
fn with_tables() -> Vec<Vec<u8>> {
    let nest = |inner, _| [("t", Value::Table(inner))].into_iter().collect();
    let mut samples = Vec::new();
    for table in [every_type(), (1..DEPTH_MAX).fold(Table::default(), nest)] {
        let (mut method, mut message) = (BytesMut::new(), BytesMut::new());
        let (queue, exchange, routing_key) = ("jobs".into(), "amq.topic".into(), "a.#".into());
        let arguments = table.clone();
        Method::QueueBind { reserved: 0, queue, exchange, routing_key, no_wait: true, arguments }
            .write_frame(1, &mut method);
        let mut properties = Properties::default();
        (properties.headers, properties.delivery_mode) = (Some(table), Some(2));
        (properties.expiration, properties.timestamp) = (Some("60000".into()), Some(5));
        write_content(&mut message, 1, &properties.encode(), b"a body", FRAME_BYTES_MIN);
        write_heartbeat(&mut message);
        samples.extend([method.to_vec(), message.to_vec()]);
    }
    samples
}

fn login() -> Vec<u8> {
    let response = Bytes::from_static(b"\x05LOGINS\0\0\0\x01a\x08PASSWORDS\0\0\0\x01b");
    let (properties, mechanism, locale) = (Table::default(), "AMQPLAIN".into(), "en_US".into());
    let mut frame = BytesMut::new();
    Method::ConnectionStartOk { properties, mechanism, response, locale }
        .write_frame(0, &mut frame);
    frame.to_vec()
}

fn every_type() -> Table {
    let values = [
        Value::Bool(true),
        Value::I8(-1),
        Value::U8(2),
        Value::I16(-3),
        Value::U16(4),
        Value::I32(-5),
        Value::U32(6),
        Value::I64(-7),
        Value::F32(1.5_f32.to_bits()),
        Value::F64(f64::NAN.to_bits()),
        Value::Decimal(2, 314),
        Value::from("text"),
        Value::Bytes(Bytes::from_static(b"\xff\x00")),
        Value::Timestamp(8),
        Value::Array(vec![Value::Bool(false), Value::Bool(true)]),
        Value::Void,
    ];
    values.into_iter().map(|value| ("x", value)).collect()
}
