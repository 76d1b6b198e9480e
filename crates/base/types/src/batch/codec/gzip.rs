//! Gzip (RFC 1952). The records may be spread over several concatenated gzip streams ("members").

use std::io::{self, Write};

use flate2::Compression;
use flate2::bufread::MultiGzDecoder;
use flate2::write::GzEncoder;

use super::output::Output;

pub(super) fn compress(records: &[u8]) -> io::Result<Vec<u8>> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
    encoder.write_all(records)?;
    encoder.finish()
}

pub(super) fn decompress(block: &[u8], output: &mut Output) -> io::Result<()> {
    output.read_from(MultiGzDecoder::new(block))
}
