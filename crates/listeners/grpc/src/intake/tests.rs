use std::future::poll_fn;

use futures_util::stream;
use http_body_util::{BodyExt, StreamBody};
use tidelog_listener::Budget;
use tokio::io::AsyncRead;
use tokio::sync::mpsc;
use tokio::time::timeout;

use super::*;
use crate::intake::PREFACE_BYTES;

const MIB: usize = 1 << 20;

fn frame(kind: u8, length: usize) -> Vec<u8> {
    [&(length as u32).to_be_bytes()[1..], &[kind, 0, 0, 0, 0, 1], &vec![7; length]].concat()
}

/// Has room for one arriving frame of 1 MiB.
fn memory() -> Arc<ClientMemory> {
    ClientMemory::new(16 * MIB, Budget::new(0), Arc::default())
}

fn connect(memory: &Arc<ClientMemory>) -> Intake {
    let mut intake = Intake::new(Unread::new(memory));
    intake.record(&[b'P'; PREFACE_BYTES]).unwrap();
    intake
}

/// Reads up to `size` bytes. Returns `None` if the intake keeps HTTP/2 waiting.
async fn read(intake: &mut Intake, socket: &mut &[u8], size: usize) -> Option<Vec<u8>> {
    let mut bytes = vec![0; size];
    let mut buffer = ReadBuf::new(&mut bytes);
    let read = poll_fn(|cx| {
        intake.poll_read(cx, &mut buffer, |cx, buffer| Pin::new(&mut *socket).poll_read(cx, buffer))
    });
    timeout(10 * CALL_START_MAX, read).await.ok()?.unwrap();
    Some(buffer.filled().to_vec())
}

async fn may_read(intake: &mut Intake) -> bool {
    read(intake, &mut &[][..], 1).await.is_some()
}

#[test]
fn the_count_does_not_depend_on_how_reads_split_the_frames() {
    let bytes = [
        vec![b'P'; PREFACE_BYTES],
        frame(4, 0),
        frame(1, 30),
        frame(0, 300),
        frame(0, 0),
        frame(6, 8),
        frame(0, 1),
    ]
    .concat();
    for size in 1..=bytes.len() {
        let mut scanner = FrameScanner::new();
        let counted: usize = bytes
            .chunks(size)
            .filter_map(|read| scanner.scan(read))
            .map(|completed| completed.data.bytes)
            .sum();
        assert_eq!(
            (counted, scanner.arriving()),
            (Cost::of_frame(300).bytes + Cost::of_frame(1).bytes, 0),
            "{size}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_stalled_call_pauses_only_its_own_connection_until_its_data_is_read_or_dropped() {
    let memory = memory();
    let mut stalled = connect(&memory);
    let (sender, mut frames) = mpsc::unbounded_channel::<Result<Frame<Bytes>, Status>>();
    let mut body = stalled
        .unread
        .count(Body::new(StreamBody::new(stream::poll_fn(move |cx| frames.poll_recv(cx)))));
    assert!(timeout(2 * CALL_START_MAX, body.frame()).await.is_err());
    while may_read(&mut stalled).await {
        stalled.record(&frame(0, MIB)).unwrap();
        sender.send(Ok(Frame::data(vec![7; MIB].into()))).unwrap();
    }
    assert!(memory.is_low() && may_read(&mut connect(&memory)).await);
    body.frame().await.unwrap().unwrap();
    assert!(may_read(&mut stalled).await && memory.used() > MIB);
    drop(body);
    assert!(may_read(&mut stalled).await);
    assert_eq!(memory.used(), 0);
}

#[tokio::test(start_paused = true)]
async fn large_frames_take_turns_while_memory_is_low() {
    let memory = memory();
    let _held = memory.hold(13 * MIB).unwrap();
    let bytes = frame(0, MIB);
    for size in [1, 4, 8, 9, 100] {
        let [mut first, mut second] = [(); 2].map(|()| connect(&memory));
        assert_eq!(read(&mut first, &mut &bytes[..], 100).await.unwrap(), bytes[..100]);
        let mut socket = &bytes[..];
        let mut seen = Vec::new();
        while let Some(part) = read(&mut second, &mut socket, size).await {
            seen.extend(part);
        }
        assert_eq!(seen.len(), 8 / size * size, "the read that completes the header is withheld");
        first.record(&bytes[100..]).unwrap();
        while seen.len() < bytes.len() {
            seen.extend(read(&mut second, &mut socket, MIB).await.unwrap());
        }
        assert!(seen == bytes);
    }
}
