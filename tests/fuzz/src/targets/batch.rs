//! Record batches, as producers, brokers and readers see them.

use bytes::Bytes;
use tidelog_types::batch::{
    self, BatchKind, Builder, CRC_FROM, Codec, HEADER_BYTES, Info, Limits, NewRecord, Rules,
};
use tidelog_types::transaction::{Marker, ProducerIdentity, TransactionResult};
use tidelog_types::{ProducerEpoch, ProducerId, Timestamp};

use super::verdict;
use crate::engine::Target;

/// The limit on a batch's decompressed size.
const INFLATE_BYTES_MAX: usize = 256 * 1024;

pub(super) const BATCH: Target = Target {
    name: "batch",
    samples,
    run,
    fix_up: Some(fix_up),
    // The batch is decompressed several times, each into a doubling buffer, and codecs allocate
    // tables.
    allocates: (8 * INFLATE_BYTES_MAX + 1024 * 1024, 128),
};

fn samples() -> Vec<Vec<u8>> {
    let codecs = [Codec::None, Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd];
    let producers = [None, Some((ProducerId(7), ProducerEpoch(1), 12))];
    let plain = codecs.into_iter().flat_map(|codec| producers.map(|it| sample(codec, it)));
    let producer = ProducerIdentity::new(ProducerId(7), ProducerEpoch(1));
    let marker = Marker::new(producer, None, TransactionResult::Commit);
    plain.chain([batch::encode_marker(&marker, Timestamp(1)).to_vec()]).collect()
}

/// A batch with null, empty and non-empty keys and values.
pub(super) fn sample(codec: Codec, producer: Option<(ProducerId, ProducerEpoch, i32)>) -> Vec<u8> {
    let mut builder = Builder::new();
    let keys: [Option<&[u8]>; 4] = [Some(b"key"), None, Some(b""), Some(b"k")];
    let values: [Option<&[u8]>; 4] = [Some(b"value value"), Some(b""), None, Some(&[b'v'; 200])];
    for (n, (key, value)) in (0..).zip(keys.into_iter().zip(values)) {
        let headers: &[(&str, Option<&[u8]>)] = &[("kind", Some(b"order")), ("none", None)];
        let timestamp = Timestamp(1_700_000_000_000 + n);
        let record = NewRecord { key, value, headers, timestamp };
        builder.push(&record).expect("the record is small");
    }
    builder.finish(codec, producer).expect("the codec is built in").to_vec()
}

fn run(input: &[u8]) -> String {
    let bytes = Bytes::copy_from_slice(input);
    let checked = batch::check(&bytes, &Limits { batch_bytes_max: 1024 * 1024 });
    let read = batch::records(&bytes, INFLATE_BYTES_MAX)
        .and_then(|records| records.map(|record| record.map(drop)).collect::<Result<Vec<()>, _>>());
    let kind = BatchKind::of(&bytes);
    if let Ok(info) = &checked {
        assert_eq!(kind, BatchKind::Plain, "a plain producer cannot write a marker");
        assert_eq!(Info::read(&bytes).as_ref(), Ok(info));
        assert!(batch::verify_crc(&bytes).is_ok(), "what was checked has a checksum that holds");
        if info.codec == Codec::None {
            let count = read.as_ref().map(Vec::len).expect("what was checked can be read");
            assert_eq!(count, info.count as usize);
        }
    }
    let mut rules = Rules::new(1024 * 1024, INFLATE_BYTES_MAX);
    rules.codec = [None, Some(Codec::None), Some(Codec::Snappy)][bytes.len() % 3];
    if let Ok(valid) = batch::validate(bytes.clone(), &rules) {
        assert!(batch::verify_crc(valid.as_bytes()).is_ok(), "a valid batch has a valid checksum");
        let records = valid.records(INFLATE_BYTES_MAX).expect("a valid batch decompresses");
        let times: Vec<_> =
            records.map(|it| it.expect("a valid record is read").timestamp).collect();
        assert_eq!(times.len(), valid.info().count as usize);
        assert_eq!(times.into_iter().max(), Some(valid.info().max_timestamp));
    }
    // Filtering a readable batch must produce a readable batch.
    if let Ok(Some(left)) = batch::retain(&bytes, INFLATE_BYTES_MAX, |record| record.key.is_none())
    {
        assert!(batch::verify_crc(&left).is_ok(), "what is left has a checksum that holds");
        let read = batch::records(&left, INFLATE_BYTES_MAX).expect("it inflates to less");
        assert!(read.map(|record| record.expect("it was read")).all(|left| left.key.is_none()));
    }
    if let Ok(anew) = batch::set_producer(bytes.clone(), None) {
        assert!(batch::verify_crc(&anew).is_ok(), "what was changed has a checksum that holds");
    }
    check_mirrored(&bytes);
    let keys = batch::check_keys(&bytes, INFLATE_BYTES_MAX);
    // Splitting a buffer of concatenated batches must stay within its bounds.
    let whole: usize = batch::split(&bytes).map_while(Result::ok).map(|part| part.len()).sum();
    assert!(whole <= bytes.len());
    let read = verdict(read, |all| format!("{} read", all.len().min(3)));
    let (checked, keys) = (verdict(checked, |_| "ok".into()), verdict(keys, |()| "ok".into()));
    format!("{checked}, {keys}, {read}")
}

/// A mirror's copy must have exactly the records from its first offset on.
fn check_mirrored(bytes: &Bytes) {
    let Ok(info) = Info::read(bytes) else { return };
    let from = info.base_offset.plus(bytes.len() as u64 % 2);
    let Ok(copy) = batch::mirror(bytes, from, batch::Origin::Other, INFLATE_BYTES_MAX) else {
        return;
    };
    let Some(copy) = copy.batch else { return };
    let read = |bytes| {
        batch::records(bytes, INFLATE_BYTES_MAX)
            .expect("it decompresses")
            .map(|record| record.expect("it was parsed"))
    };
    assert!(batch::verify_crc(copy.as_bytes()).is_ok());
    assert!(read(copy.as_bytes()).eq(read(bytes).filter(|record| record.offset >= from)));
}

/// Fixes the length and checksum.
pub(super) fn fix_up(input: &mut [u8]) {
    if input.len() < HEADER_BYTES {
        return;
    }
    let length = (input.len() - 12) as i32;
    input[8..12].copy_from_slice(&length.to_be_bytes());
    input[16] = batch::MAGIC;
    let crc = crc32c::crc32c(&input[CRC_FROM..]);
    input[17..21].copy_from_slice(&crc.to_be_bytes());
}
