//! Tests of the codecs. `tests/compat` checks them against real clients.

use bytes::{Bytes, BytesMut};

use crate::{
    DEPTH_MAX, DecodeError, Frame, Method, Payload, Properties, Table, Value, write_content,
};

fn nested(depth: usize) -> Table {
    (1..depth).fold(Table::default(), |inner, _| [("t", Value::Table(inner))].into_iter().collect())
}

fn declare(arguments: Table) -> Method {
    let (passive, durable, exclusive, auto_delete, no_wait) = (false, true, false, true, false);
    let queue = "q".to_owned();
    Method::QueueDeclare {
        reserved: 0,
        queue,
        passive,
        durable,
        exclusive,
        auto_delete,
        no_wait,
        arguments,
    }
}

fn frame_of(method: &Method) -> BytesMut {
    let mut bytes = BytesMut::new();
    method.write_frame(7, &mut bytes);
    bytes
}

#[test]
fn consecutive_flags_share_a_byte() {
    let expected = [1, 0, 7, 0, 0, 0, 13, 0, 50, 0, 10, 0, 0, 1, b'q', 0b1010, 0, 0, 0, 0, 0xCE];
    let mut bytes = frame_of(&declare(Table::default()));
    assert_eq!(bytes[..], expected);
    let frame = Frame::split_from(&mut bytes, 4_096).unwrap().unwrap();
    assert_eq!((frame.channel, frame.payload), (7, Payload::Method(declare(Table::default()))));
}

#[test]
fn an_incomplete_frame_is_left_in_the_buffer() {
    let whole = frame_of(&declare(nested(3)));
    for end in 0..whole.len() {
        let mut part = BytesMut::from(&whole[..end]);
        assert_eq!((Frame::split_from(&mut part, 4_096), part.len()), (Ok(None), end));
    }
}

#[test]
fn limits_are_enforced_before_memory_is_spent() {
    let mut head = BytesMut::from(&[3, 0, 1, 255, 255, 255, 255][..]);
    assert!(matches!(Frame::split_from(&mut head, 4_096), Err(DecodeError::TooLarge(..))));
    let decode = |depth| Frame::split_from(&mut frame_of(&declare(nested(depth))), 4_096);
    assert!(decode(DEPTH_MAX).is_ok());
    assert_eq!(decode(DEPTH_MAX + 1), Err(DecodeError::Syntax("tables are nested too deeply")));
}

#[test]
fn a_message_survives_its_frames() {
    let flags = Value::Array(vec![Value::Bool(true), Value::Bool(false), Value::Decimal(2, 314)]);
    let properties = Properties {
        headers: Some([("flags", flags), ("none", Value::Void)].into_iter().collect()),
        correlation_id: Some(Bytes::from_static(b"\xff\x00")),
        timestamp: Some(5),
        ..Properties::default()
    };
    let (mut bytes, body) = (BytesMut::new(), vec![9; 5_000]);
    write_content(&mut bytes, 1, &properties.encode(), &body, 4_096);
    let mut next = || Frame::split_from(&mut bytes, 4_096).unwrap().unwrap().payload;
    let Payload::Header(5_000, encoded) = next() else { panic!("expected a header") };
    assert_eq!(Properties::decode(encoded), Ok(properties));
    assert_eq!([next(), next()], [4_088, 912].map(|size| Payload::Body(vec![9; size].into())));
}
