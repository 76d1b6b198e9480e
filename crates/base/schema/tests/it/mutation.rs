//! Mutated schemas and payloads never cause a panic. `MUTATIONS` sets the number of rounds.

use base64::prelude::{BASE64_STANDARD, Engine};
use tidelog_schema::{Encoder, Schema};
use tidelog_types::schema::{Compatibility, SchemaFormat};

use crate::{avro, parse, protobuf};

const JSON: &str = r##"{"type":"object","required":["a"],"additionalProperties":false,"properties":{
    "a":{"type":["integer","null"],"maximum":10,"multipleOf":0.5},"b":{"pattern":"^[a-z]+\\d"},
    "c":{"items":[{"$ref":"#"}],"uniqueItems":true},"d":{"oneOf":[{"enum":[1,"é"]},{"not":{}}]}}}"##;

/// A xorshift generator with a fixed seed.
struct Random(u64);

impl Random {
    fn below(&mut self, end: usize) -> usize {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        self.0 as usize % end
    }

    fn mutate(&mut self, original: &[u8]) -> Vec<u8> {
        let mut bytes = original.to_vec();
        for _ in 0..=self.below(2) {
            let (at, from) = (self.below(bytes.len()), self.below(original.len()));
            let end = original.len().min(from + self.below(20));
            match self.below(4) {
                0 => bytes[at] ^= 1 << self.below(8),
                1 => bytes[at] = original[from],
                2 => drop(bytes.remove(at)),
                _ => drop(bytes.splice(at..at, original[from..end].iter().copied())),
            }
        }
        bytes
    }
}

fn run(format: SchemaFormat, seed: &[u8], to_text: fn(&[u8]) -> String, payload: &[u8]) {
    let rounds = std::env::var("MUTATIONS").map_or(200, |it| it.parse().unwrap());
    let mut random = Random(0x9e37_79b9_7f4a_7c15);
    mutate_json(format, &to_text(seed), payload, rounds);
    let original = parse(format, &to_text(seed));
    original.validate(payload).unwrap();
    for _ in 0..rounds {
        for _ in 0..10 {
            let payload = random.mutate(payload);
            assert_eq!(original.validate(&payload).is_ok(), original.decode(&payload).is_ok());
        }
        let text = to_text(&random.mutate(seed));
        match Schema::parse(format, &text, &[]) {
            Ok(schema) => {
                let _ = (schema.check(&original, Compatibility::Full), schema.decode(payload));
                assert_eq!(parse(format, &schema.pretty()).normalized(), schema.normalized());
            }
            // This is how a panic in the Protobuf libraries is reported.
            Err(error) => assert!(!error.to_string().contains("compiler failed"), "{text}"),
        }
    }
}

/// Whatever the encoder accepts must decode again.
fn mutate_json(format: SchemaFormat, text: &str, payload: &[u8], rounds: usize) {
    let schema = parse(format, text);
    let encoder = Encoder::new(format, text, &[], None).unwrap();
    let json = schema.decode(payload).map_or(payload.to_vec(), String::into_bytes);
    let mut random = Random(7);
    for _ in 0..rounds {
        if let Ok(encoded) = encoder.encode(&random.mutate(&json)) {
            schema.decode(&encoded).unwrap();
        }
    }
}

fn lossy(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

#[test]
fn avro_survives_mutations() {
    run(SchemaFormat::Avro, avro::ORDER.as_bytes(), lossy, avro::PAYLOAD);
}

#[test]
fn json_schema_survives_mutations() {
    let payload = br#"{"a":1e0,"b":"x1\u00e9","c":[{"a":null},2],"d":1}"#;
    run(SchemaFormat::Json, JSON.as_bytes(), lossy, payload);
}

#[test]
fn patterns_survive_mutations() {
    let pattern = r"^(?<n>[\w-.é]|\p{Lu}{2,3}?)+(?<!\ud83d\ude00|\cJ)(?=\x41\b|[^\0-\u{20}]*$)";
    let to_text =
        |bytes: &[u8]| format!(r#"{{"pattern":"{}"}}"#, lossy(bytes).replace('\\', r"\\"));
    run(SchemaFormat::Json, pattern.as_bytes(), to_text, "\"é-ÀB😀\"".as_bytes());
}

#[test]
fn logical_types_survive_mutations() {
    let text = r#"{"type":"record","name":"R","fields":[
        {"name":"a","type":{"type":"bytes","logicalType":"decimal","precision":9,"scale":2}},
        {"name":"b","type":{"type":"bytes","logicalType":"big-decimal"},"default":""},
        {"name":"c","type":{"type":"long","logicalType":"timestamp-millis"},"default":0}]}"#;
    run(SchemaFormat::Avro, text.as_bytes(), lossy, b"\x04\xfb\x2e\x06\x02\x07\x05\xff\xff\x7f");
}

#[test]
fn protobuf_survives_mutations() {
    let legacy = (protobuf::LEGACY, &b"\0\x0a\0\x23\x28\x01\x24"[..]);
    for (text, payload) in [(protobuf::ORDER, protobuf::PAYLOAD), legacy] {
        run(SchemaFormat::Protobuf, text.as_bytes(), lossy, payload);
        let descriptor = BASE64_STANDARD.decode(parse(SchemaFormat::Protobuf, text).serialized());
        run(SchemaFormat::Protobuf, &descriptor.unwrap(), |it| BASE64_STANDARD.encode(it), payload);
    }
}
