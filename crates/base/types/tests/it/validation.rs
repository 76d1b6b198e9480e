//! Validation looks at the records of every batch, compressed or not.

use bytes::Bytes;
use tidelog_types::batch::{self, Codec, Rules};
use tidelog_types::{ErrorCode, Timestamp};

use crate::sample::{Sample, build, codecs, patched};

const RULES: Rules = Rules::new(1 << 20, 1 << 20);

/// Header positions.
const LAST_OFFSET_DELTA: usize = 23;
const BASE_TIMESTAMP: usize = 27;
const MAX_TIMESTAMP: usize = 35;
const RECORD_COUNT: usize = 57;

/// Fifty records. The newest is at 900, and is neither the first nor the last.
fn samples() -> Vec<Sample> {
    let at = |n: i64| Sample {
        timestamp: if n == 20 { 900 } else { 100 + n },
        ..Sample::new("k", "vvvvvvvv")
    };
    (0..50).map(at).collect()
}

fn compressed(samples: &[Sample], codec: Codec) -> Bytes {
    let batch = build(samples, codec, None);
    assert_eq!(batch::Info::read(&batch).unwrap().codec, codec);
    batch
}

#[track_caller]
fn refusal(batch: Bytes, rules: &Rules) -> ErrorCode {
    batch::validate(batch, rules).unwrap_err().error_code()
}

#[test]
fn a_valid_batch_is_not_copied() {
    for codec in codecs() {
        let sent = compressed(&samples(), codec);
        let valid = batch::validate(sent.clone(), &RULES).unwrap();
        assert_eq!(valid.as_bytes().as_ptr(), sent.as_ptr(), "{codec}");
    }
}

#[test]
fn a_wrong_max_timestamp_is_corrected_under_a_new_crc() {
    for codec in codecs() {
        let right = compressed(&samples(), codec);
        for wrong in [-1, 0, 149, 901, i64::MAX] {
            let sent = patched(&right, MAX_TIMESTAMP, &wrong.to_be_bytes());
            let valid = batch::validate(sent, &RULES).unwrap();
            assert_eq!(valid.info().max_timestamp, Timestamp(900), "{codec}, {wrong}");
            assert_eq!(valid.as_bytes(), &right, "{codec}, {wrong}");
        }
    }
}

#[test]
fn a_damaged_batch_never_gets_a_new_crc() {
    for codec in codecs() {
        let mut damaged = compressed(&samples(), codec).to_vec();
        damaged[MAX_TIMESTAMP] ^= 1;
        assert_eq!(refusal(damaged.into(), &RULES), ErrorCode::CorruptMessage, "{codec}");
    }
}

#[test]
fn records_that_contradict_the_header_are_rejected() {
    for codec in codecs() {
        let good = compressed(&samples(), codec);
        let counted = |batch: &[u8], count: i32| {
            let batch = patched(batch, LAST_OFFSET_DELTA, &(count - 1).to_be_bytes());
            patched(&batch, RECORD_COUNT, &count.to_be_bytes())
        };
        let gap = batch::retain(&good, 1 << 20, |record| record.offset.0 != 7).unwrap().unwrap();
        let cases = [
            ("fewer records than counted", counted(&good, 51)),
            ("more records than counted", counted(&good, 49)),
            ("a gap in the offset deltas", counted(&gap, 49)),
            ("a timestamp overflow", patched(&good, BASE_TIMESTAMP, &i64::MAX.to_be_bytes())),
        ];
        for (name, batch) in cases {
            assert_eq!(refusal(batch, &RULES), ErrorCode::InvalidRecord, "{codec}: {name}");
        }
    }
}

#[test]
fn a_compacted_topic_needs_every_key() {
    let mut compacted = RULES;
    compacted.needs_keys = true;
    for codec in codecs() {
        let mut samples = samples();
        assert!(batch::validate(compressed(&samples, codec), &compacted).is_ok(), "{codec}");
        samples[40].key = None;
        assert!(batch::validate(compressed(&samples, codec), &RULES).is_ok(), "{codec}");
        let error = batch::validate(compressed(&samples, codec), &compacted).unwrap_err();
        assert!(error.to_string().contains("record 40"), "{codec}: {error}");
    }
}

#[test]
fn log_append_time_replaces_the_timestamp_of_every_record() {
    let mut rules = RULES;
    rules.log_append_time = Some(Timestamp(5_000));
    // The bounds apply only to the producer's timestamps.
    rules.timestamp_min = Timestamp(4_000);
    for codec in codecs() {
        let valid = batch::validate(compressed(&samples(), codec), &rules).unwrap();
        batch::verify_crc(valid.as_bytes()).unwrap();
        assert_eq!(valid.view().timestamp_type(), batch::TimestampType::LogAppend);
        assert_eq!((valid.info().max_timestamp, valid.info().codec), (Timestamp(5_000), codec));
        let times: Vec<_> =
            valid.records(1 << 20).unwrap().map(|record| record.unwrap().timestamp).collect();
        assert_eq!(times, [Timestamp(5_000); 50], "{codec}");
    }
}

fn bounded(min: i64, max: i64) -> Rules {
    let mut rules = RULES;
    (rules.timestamp_min, rules.timestamp_max) = (Timestamp(min), Timestamp(max));
    rules
}

#[test]
fn one_timestamp_outside_the_inclusive_bounds_rejects_the_batch() {
    for codec in codecs() {
        let sent = compressed(&samples(), codec);
        assert_eq!(batch::validate(sent.clone(), &bounded(100, 900)).unwrap().as_bytes(), &sent);
        assert_eq!(refusal(sent.clone(), &bounded(101, 900)), ErrorCode::InvalidTimestamp);
        assert_eq!(
            batch::validate(sent, &bounded(100, 899)).unwrap_err().to_string(),
            "record 20 of the batch has timestamp 900, but the topic's \
             message.timestamp.after.max.ms sets the limit at 899"
        );
    }
}

#[test]
fn a_record_without_a_timestamp_passes_any_bounds() {
    let untimed = [Sample { timestamp: -1, ..Sample::new("k", "v") }];
    batch::validate(build(&untimed, Codec::None, None), &bounded(100, 900)).unwrap();
}

#[test]
fn every_invalid_record_is_named_up_to_the_limit() {
    let mut samples = samples();
    (samples[3].key, samples[49].key) = (None, None);
    let mut rules = bounded(100, 899);
    rules.needs_keys = true;
    for codec in codecs() {
        let named = |invalid_max| {
            let invalid =
                batch::validate_each(compressed(&samples, codec), &rules, invalid_max).unwrap_err();
            let positions = Vec::from_iter(invalid.records.iter().map(|(index, _)| *index));
            (invalid.error.error_code(), positions)
        };
        assert_eq!(named(10), (ErrorCode::InvalidTimestamp, vec![3, 20, 49]));
        assert_eq!(named(1), (ErrorCode::InvalidRecord, vec![3]));
    }
}

#[test]
fn a_malformed_batch_names_no_record() {
    let sent = compressed(&samples(), Codec::None);
    let invalid = batch::validate_each(sent.slice(..sent.len() - 1), &bounded(0, 1), 10);
    assert_eq!(invalid.unwrap_err().records, []);
}
