use std::collections::BTreeSet;

use super::*;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Sample {
    name: String,
    limit: Option<i16>,
    ids: BTreeSet<u8>,
    count: usize,
}

stored! {
    struct Sample { name, limit, ids since 2 } derived { count } check |sample| {
        sample.count = sample.ids.len();
        !sample.name.is_empty()
    };
}

fn encoded(version: u8, value: &impl Stored) -> Vec<u8> {
    encode(version, |writer| value.write(writer))
}

#[test]
fn a_struct_has_the_fields_of_its_version_in_order() {
    let old = Sample { name: "ä".into(), limit: Some(-2), ..Sample::default() };
    let new = Sample { ids: [7].into(), count: 1, ..old.clone() };
    assert_eq!(encoded(1, &old), [1, 0, 0, 0, 2, 0xc3, 0xa4, 1, 0xff, 0xfe]);
    assert_eq!(encoded(2, &new)[10..], [0, 0, 0, 1, 7]);
    assert_eq!(decode("test", 2, &encoded(1, &old)), Ok(old));
    assert_eq!(decode("test", 2, &encoded(2, &new)), Ok(new));
}

#[test]
fn bad_bytes_are_errors() {
    let malformed = DecodeError::Malformed { what: "test" };
    let valid = [2, 0, 0, 0, 1, b'a', 0, 0, 0, 0, 2, 6, 7];
    assert!(decode::<Sample>("test", 2, &valid).is_ok());
    for (why, bytes) in [
        ("no version", &[][..]),
        ("version 0", &[0]),
        ("a huge length", &[1, 0xff, 0xff, 0xff, 0xff]),
        ("a huge count", &[2, 0, 0, 0, 1, b'a', 0, 0xff, 0xff, 0xff, 0xff]),
        ("not UTF-8", &[1, 0, 0, 0, 1, 0xff, 0]),
        ("neither 0 nor 1", &[1, 0, 0, 0, 1, b'a', 2, 0, 0]),
        ("a failed check", &[1, 0, 0, 0, 0, 0]),
        ("a byte too many", &[1, 0, 0, 0, 1, b'a', 0, 9]),
        ("a repeated item", &[2, 0, 0, 0, 1, b'a', 0, 0, 0, 0, 2, 7, 7]),
        ("descending items", &[2, 0, 0, 0, 1, b'a', 0, 0, 0, 0, 2, 7, 6]),
    ] {
        assert_eq!(decode::<Sample>("test", 2, bytes), Err(malformed.clone()), "{why}");
    }
    let newer = DecodeError::NewerFormat { what: "test", version: 3, known: 2 };
    assert_eq!(decode::<Sample>("test", 2, &[3]), Err(newer));
}
