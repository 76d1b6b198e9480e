use std::collections::BTreeSet;

use super::*;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Sample {
    name: String,
    limit: Option<i16>,
    ids: BTreeSet<u8>,
    count: usize,
    weight: u8,
    children: Vec<Sample>,
}

#[derive(Debug, PartialEq, Eq)]
enum Order {
    Stop,
    Move { to: u8, is_urgent: bool },
}

stored! {
    enum Order { 1 => Stop, 2 => Move { to; 1 => is_urgent needs TAGGED_FIELDS } };
    struct Sample {
        name, limit, ids since 2; 1 => weight needs TAGGED_FIELDS, 5 => children needs TAGGED_FIELDS,
    } derived { count } check |sample| {
        sample.count = sample.ids.len();
        !sample.name.is_empty()
    };
}

fn named(name: &str) -> Sample {
    Sample { name: name.into(), ..Sample::default() }
}

#[test]
fn a_struct_has_the_fields_of_its_version_in_order() {
    let old = Sample { name: "ä".into(), limit: Some(-2), ..Sample::default() };
    let new = Sample { ids: [7].into(), count: 1, ..old.clone() };
    assert_eq!(encode(1, &old), [1, 0, 0, 0, 2, 0xc3, 0xa4, 1, 0xff, 0xfe]);
    assert_eq!(encode(2, &new)[10..], [0, 0, 0, 1, 7]);
    assert_eq!(decode("test", 2, &encode(1, &old)), Ok(old));
    assert_eq!(decode("test", 2, &encode(2, &new)), Ok(new));
}

#[test]
fn only_a_set_tagged_field_changes_the_version() {
    let [plain, urgent] = [false, true].map(|is_urgent| Order::Move { to: 7, is_urgent });
    assert_eq!([encode(1, &Order::Stop), encode(1, &plain)], [vec![1, 1], vec![1, 2, 7]]);
    assert_eq!(encode(1, &urgent), [26, 2, 7, 1, 1, 0]);
    assert_eq!(needed_level(&plain), None);
    assert_eq!(needed_level(&urgent), Some((FeatureLevel::TAGGED_FIELDS, "is_urgent")));
    assert_eq!(decode("test", 1, &encode(1, &urgent)), Ok(urgent));
}

#[test]
fn a_tagged_field_at_any_depth_survives() {
    let child = Sample { weight: 3, ..named("child") };
    let parent = Sample { children: vec![named("plain"), child], ..named("parent") };
    let list = vec![named("first"), parent];
    let bytes = encode(1, &list);
    assert_eq!((bytes[0], decode("test", 2, &bytes)), (TAGGED, Ok(list)));
}

#[test]
fn an_unknown_or_repeated_tag_is_never_skipped() {
    for (bytes, tag) in [(&[26, 2, 7, 2, 1, 0][..], 2), (&[26, 2, 7, 1, 1, 1, 1, 0], 1)] {
        let unknown = DecodeError::UnknownField { what: "test", tag };
        assert_eq!(decode::<Order>("test", 1, bytes), Err(unknown));
    }
}

#[test]
fn bad_bytes_are_errors() {
    let malformed = DecodeError::Malformed { what: "test" };
    let valid = [2, 0, 0, 0, 1, b'a', 0, 0, 0, 0, 2, 6, 7];
    assert!(decode::<Sample>("test", 2, &valid).is_ok());
    for (why, bytes) in [
        ("no version", &[][..]),
        ("version 0", &[0]),
        ("a version that never existed", &[3, 0, 0, 0, 1, b'a', 0, 0, 0, 0, 0]),
        ("a stored default", &[26, 0, 0, 0, 1, b'a', 0, 0, 0, 0, 0, 1, 0, 0]),
        ("no end of the tags", &[26, 0, 0, 0, 1, b'a', 0, 0, 0, 0, 0, 1, 9]),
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
    let newer = DecodeError::NewerFormat { what: "test", version: 27, known: 26 };
    assert_eq!(decode::<Sample>("test", 2, &[27]), Err(newer));
}
