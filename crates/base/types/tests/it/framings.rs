//! Every framing that real clients produce, written by the codecs' own libraries. For LZ4 that is
//! the reference implementation in C, not the library that decodes it here.

#![cfg(all(feature = "gzip", feature = "snappy", feature = "lz4", feature = "zstd"))]

use std::io::{Read, Write};

use bytes::Bytes;
use lz4::liblz4::BlockChecksum::{BlockChecksumEnabled, NoBlockChecksum};
use lz4::{BlockMode, BlockSize, ContentChecksum};
use tidelog_types::ErrorCode;
use tidelog_types::batch::{self, Codec, HEADER_BYTES, Rules};

use crate::sample::{Sample, build, patched, read, sealed};

const RULES: Rules = Rules::new(1 << 20, 1 << 20);

/// About 300 KB of records, which spans several blocks of every codec.
fn samples() -> Vec<Sample> {
    (0..300).map(|n| Sample::new(&format!("k{n}"), &format!("order {n:03} ").repeat(100))).collect()
}

/// The uncompressed batch `plain`, with `block` in place of its records.
fn with_block(plain: &[u8], codec: Codec, block: &[u8]) -> Bytes {
    let batch = sealed([&plain[..HEADER_BYTES], block].concat());
    patched(&batch, 21, &i16::from(codec.number()).to_be_bytes())
}

fn gzip(bytes: &[u8], level: u32) -> Vec<u8> {
    let named = flate2::GzBuilder::new().filename("records");
    let mut encoder = named.write(Vec::new(), flate2::Compression::new(level));
    encoder.write_all(bytes).unwrap();
    encoder.finish().unwrap()
}

fn raw_snappy(bytes: &[u8]) -> Vec<u8> {
    snap::raw::Encoder::new().compress_vec(bytes).unwrap()
}

fn xerial(bytes: &[u8], version: [u8; 4]) -> Vec<u8> {
    let block = |chunk| {
        let raw = raw_snappy(chunk);
        [&(raw.len() as u32).to_be_bytes()[..], &raw].concat()
    };
    let blocks = bytes.chunks(10_000).flat_map(block);
    b"\x82SNAPPY\0".iter().copied().chain(version).chain(version).chain(blocks).collect()
}

fn lz4_frame(bytes: &[u8], builder: &lz4::EncoderBuilder) -> Vec<u8> {
    let mut encoder = builder.build(Vec::new()).unwrap();
    encoder.write_all(bytes).unwrap();
    let (frame, finished) = encoder.finish();
    finished.unwrap();
    frame
}

/// A frame as streaming encoders write it: with a window and without a content size.
fn zstd_stream(bytes: &[u8], level: i32, window_log: u32) -> Vec<u8> {
    let mut encoder = zstd::stream::write::Encoder::new(Vec::new(), level).unwrap();
    encoder.window_log(window_log).unwrap();
    encoder.include_checksum(true).unwrap();
    encoder.write_all(bytes).unwrap();
    encoder.finish().unwrap()
}

fn framings(records: &[u8]) -> Vec<(String, Codec, Vec<u8>)> {
    let (front, back) = records.split_at(records.len() / 3);
    let twice = |encode: &dyn Fn(&[u8]) -> Vec<u8>| [encode(front), encode(back)].concat();
    let mut all = vec![
        ("members".to_owned(), Codec::Gzip, twice(&|part| gzip(part, 6))),
        ("raw".to_owned(), Codec::Snappy, raw_snappy(records)),
        ("xerial".to_owned(), Codec::Snappy, xerial(records, [0, 0, 0, 1])),
        ("little-endian xerial".to_owned(), Codec::Snappy, xerial(records, [1, 0, 0, 0])),
        ("xerial streams".to_owned(), Codec::Snappy, twice(&|part| xerial(part, [0, 0, 0, 1]))),
        (
            "frames".to_owned(),
            Codec::Lz4,
            twice(&|part| lz4_frame(part, &lz4::EncoderBuilder::new())),
        ),
        ("frames".to_owned(), Codec::Zstd, twice(&|part| zstd_stream(part, 3, 21))),
    ];
    all.extend(
        [0, 1, 9].map(|level| (format!("level {level}"), Codec::Gzip, gzip(records, level))),
    );
    for level in [-5, 1, 22] {
        let frame = zstd::bulk::compress(records, level).unwrap();
        all.push((format!("level {level}"), Codec::Zstd, frame));
    }
    for log in [10, 23, 27] {
        all.push((format!("window 2^{log}"), Codec::Zstd, zstd_stream(records, 3, log)));
    }
    for size in [BlockSize::Max64KB, BlockSize::Max256KB, BlockSize::Max1MB, BlockSize::Max4MB] {
        for mode in [BlockMode::Linked, BlockMode::Independent] {
            let mut builder = lz4::EncoderBuilder::new();
            builder.block_size(size.clone()).block_mode(mode.clone());
            builder.block_checksum(NoBlockChecksum).checksum(ContentChecksum::NoChecksum);
            all.push((format!("{size:?} {mode:?}"), Codec::Lz4, lz4_frame(records, &builder)));
            builder.block_checksum(BlockChecksumEnabled).checksum(ContentChecksum::ChecksumEnabled);
            builder.level(9).content_size(records.len() as u64);
            let frame = lz4_frame(records, &builder);
            all.push((format!("{size:?} {mode:?} with checksums"), Codec::Lz4, frame));
        }
    }
    all
}

#[test]
fn every_framing_is_accepted_unchanged_read_and_compacted() {
    let samples = samples();
    let plain = build(&samples, Codec::None, None);
    for (name, codec, block) in framings(&plain[HEADER_BYTES..]) {
        let sent = with_block(&plain, codec, &block);
        let valid = batch::validate(sent.clone(), &RULES);
        let valid = valid.unwrap_or_else(|err| panic!("{codec}, {name}: {err}"));
        assert!(valid.as_bytes() == &sent, "{codec}, {name}");
        let records = read(&sent, 1 << 20).unwrap();
        assert!(records.iter().map(Sample::of).eq(samples.iter().cloned()), "{codec}, {name}");
        let left = batch::retain(&sent, 1 << 20, |record| record.offset.0 < 50).unwrap().unwrap();
        assert_eq!(batch::Info::read(&left).unwrap().codec, codec);
        assert!(read(&left, 1 << 20).unwrap() == records[..50], "{codec}, {name}");
    }
}

#[test]
fn every_framing_is_rejected_when_truncated_padded_or_too_large() {
    let plain = build(&samples(), Codec::None, None);
    let records = &plain[HEADER_BYTES..];
    for (name, codec, block) in framings(records) {
        let refusal = |block: &[u8], rules: &Rules| {
            let validated = batch::validate(with_block(&plain, codec, block), rules);
            validated.err().map(|err| err.error_code())
        };
        let padded = [&block[..], b"garbage"].concat();
        for damaged in [&block[..block.len() - 1], &block[..block.len() - 4], &padded] {
            assert_eq!(
                refusal(damaged, &RULES),
                Some(ErrorCode::CorruptMessage),
                "{codec}, {name}"
            );
        }
        let (exact, less) =
            (Rules::new(1 << 20, records.len()), Rules::new(1 << 20, records.len() - 1));
        assert_eq!(refusal(&block, &exact), None, "{codec}, {name}");
        assert_eq!(refusal(&block, &less), Some(ErrorCode::MessageTooLarge), "{codec}, {name}");
    }
}

#[test]
fn a_zstd_window_that_stock_decoders_reject_is_rejected() {
    let plain = build(&samples(), Codec::None, None);
    let sent = with_block(&plain, Codec::Zstd, &zstd_stream(&plain[HEADER_BYTES..], 1, 28));
    assert_eq!(batch::validate(sent, &RULES).unwrap_err().error_code(), ErrorCode::CorruptMessage);
}

#[test]
fn a_stored_lz4_batch_without_an_end_mark_stays_readable() {
    let samples = samples();
    let whole = build(&samples, Codec::Lz4, None);
    for cut in 1..whole.len() - HEADER_BYTES {
        let stored = sealed(whole[..whole.len() - cut].to_vec());
        assert!(batch::validate(stored.clone(), &RULES).is_err(), "{cut}");
        let records = read(&stored, 1 << 20).ok().map(|records| records.len());
        assert_eq!(records, (cut <= 4).then_some(samples.len()), "{cut}");
    }
}

/// Decodes one frame with the reference implementation.
fn reference_lz4(frame: &[u8]) -> Option<Vec<u8>> {
    let mut decoder = lz4::Decoder::new(frame).ok()?;
    let mut content = Vec::new();
    decoder.read_to_end(&mut content).ok()?;
    decoder.finish().1.ok().map(|()| content)
}

#[test]
fn an_lz4_frame_with_a_flipped_bit_is_accepted_only_if_the_reference_reads_the_same_records() {
    let plain = build(&samples()[..2], Codec::None, None);
    let records = &plain[HEADER_BYTES..];
    let is_checked = |(name, ..): &(String, Codec, Vec<u8>)| name.ends_with("with checksums");
    for (name, codec, frame) in framings(records).into_iter().filter(is_checked) {
        for bit in 0..frame.len() * 8 {
            let mut damaged = frame.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            if batch::validate(with_block(&plain, codec, &damaged), &RULES).is_ok() {
                assert_eq!(reference_lz4(&damaged).as_deref(), Some(records), "{name}, bit {bit}");
            }
        }
    }
}

#[test]
fn a_zstd_batch_is_not_affected_by_the_batches_before_it() {
    let samples = samples();
    let plain = build(&samples, Codec::None, None);
    let frame = zstd_stream(&plain[HEADER_BYTES..], 3, 18);
    let whole = with_block(&plain, Codec::Zstd, &frame);
    for cut in (1..frame.len()).step_by(97) {
        assert!(read(&with_block(&plain, Codec::Zstd, &frame[..cut]), 1 << 20).is_err());
        assert!(read(&whole, 100_000).is_err());
        assert_eq!(read(&whole, 1 << 20).unwrap().len(), samples.len());
    }
}
