//! The encodings of the types from the standard library and from other crates.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use imbl::OrdMap;
use smallvec::SmallVec;
use tidelog_types::schema::{Compatibility, RegistryMode, SchemaFormat, SchemaId};
use tidelog_types::{
    BrokerId, FeatureLevel, Gaps, GroupName, Incarnation, InstanceId, LogIndex, LogPosition,
    MemberId, NodeId, Offset, PartitionId, ProducerEpoch, ProducerId, RaftGroupId, Term, Timestamp,
    TopicId, TopicName, TransactionalId, Tree,
};

use super::{DecodeError, Reader, Stored, Writer};

macro_rules! integers {
    ($($type:ty),+) => {$(
        implement!($type, |value, writer| { writer.raw(&value.to_be_bytes()) }, |reader| {
            let bytes = reader.raw(size_of::<Self>())?.try_into();
            Ok(Self::from_be_bytes(bytes.expect("the slice has the integer's size")))
        });
    )+};
}

/// Types that are stored as text, each with the method that returns it. Parsing validates them.
macro_rules! texts {
    ($($type:ty: $text:ident),+) => {$(
        implement!($type, |value, writer| { writer.blob(value.$text().as_bytes()) }, |reader| {
            reader.text()?.parse().map_err(|_| reader.malformed())
        });
    )+};
}

macro_rules! generic {
    ($([$($generics:tt)+] $type:ty: |$value:pat_param, $writer:ident| $write:expr,
        |$reader:ident| $read:expr;)+) => {$(
        impl<$($generics)+> Stored for $type {
            fn write(&self, $writer: &mut Writer) {
                let $value = self;
                $write;
            }

            fn read($reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
                Ok($read)
            }
        }
    )+};
}

integers!(u8, i16, u32, i32, u64, i64, u128);
texts!(String: as_str, TopicName: as_str, GroupName: as_str, TransactionalId: as_str);
texts!(MemberId: as_str, InstanceId: as_str, IpAddr: to_string);
texts!(SchemaFormat: name, Compatibility: name, RegistryMode: name);

implement!(Arc<str>, |text, writer| { writer.blob(text.as_bytes()) }, |reader| {
    reader.text().map(Self::from)
});
implement!(Box<str>, |text, writer| { writer.blob(text.as_bytes()) }, |reader| {
    reader.text().map(Self::from)
});
implement!(Arc<[u8]>, |bytes, writer| { writer.blob(bytes) }, |reader| {
    reader.blob().map(Self::from)
});
implement!(Bytes, |bytes, writer| { writer.blob(bytes) }, |reader| {
    reader.blob().map(Self::copy_from_slice)
});

generic! {
    [T: Stored] Box<T>: |inner, writer| T::write(inner, writer), |reader| Self::new(reader.read()?);
    [T: Stored] Arc<T>: |inner, writer| T::write(inner, writer), |reader| Self::new(reader.read()?);
    [T: Stored] Option<T>: |value, writer| writer.option(value.as_ref()),
        |reader| if reader.read()? { Some(reader.read()?) } else { None };
    [T: Stored] Range<T>: |range, writer| writer.write(&range.start).write(&range.end),
        |reader| reader.read()?..reader.read()?;
    [A: Stored, B: Stored] (A, B): |(a, b), writer| writer.write(a).write(b),
        |reader| (reader.read()?, reader.read()?);
    [A: Stored, B: Stored, C: Stored] (A, B, C): |(a, b, c), writer| writer.write(a).write(b).write(c),
        |reader| (reader.read()?, reader.read()?, reader.read()?);
    // The reader doesn't preallocate, because a corrupt count could exhaust memory.
    [T: Stored] Vec<T>: |items, writer| writer.list(items.iter()),
        |reader| (0..reader.read::<u32>()?).map(|_| reader.read()).collect::<Result<_, _>>()?;
    [T: Stored] SmallVec<T, 1>: |items, writer| writer.list(items.iter()),
        |reader| reader.read::<Vec<T>>()?.into();
    [T: Stored + Ord] BTreeSet<T>: |items, writer| writer.list(items.iter()),
        |reader| Self::from_items(reader.ascending(T::lt)?);
    [K: Stored + Ord, V: Stored] BTreeMap<K, V>: |map, writer| writer.map(map.iter()),
        |reader| Self::from_items(reader.ascending(|a: &(K, V), b| a.0 < b.0)?);
    [K: Stored + Ord + Clone, V: Stored + Clone] OrdMap<K, V>: |map, writer| writer.map(map.iter()),
        |reader| Self::from_iter(reader.ascending(|a: &(K, V), b| a.0 < b.0)?);
}

stored! {
    struct BrokerId(_);
    struct FeatureLevel(_);
    struct Incarnation(_);
    struct LogIndex(_);
    struct Offset(_);
    struct PartitionId(_);
    struct ProducerEpoch(_);
    struct ProducerId(_);
    struct SchemaId(_);
    struct Term(_);
    struct Timestamp(_);
    struct TopicId(_);
    type bool as u8 = |flag| u8::from(*flag), |byte| (byte <= 1).then_some(byte == 1);
    type u16 as u32 = |number| u32::from(*number), |number| number.try_into().ok();
    type [u8; 32] as Vec<u8> = |hash| hash.to_vec(), |bytes| bytes.try_into().ok();
    type NodeId as u64 = |node| node.to_u64(), |number| Some(Self::from_u64(number));
    type LogPosition as (Term, LogIndex) =
        |position| (position.term, position.index), |(term, index)| Some(Self { term, index });
    type RaftGroupId as (TopicId, PartitionId) =
        |id| (id.topic, id.partition), |(topic, partition)| Some(Self::new(topic, partition));
    type Gaps as Vec<Range<Offset>> = |gaps| gaps.iter().collect(), |gaps| Some(Self::from_iter(gaps));
    type Duration as u64 =
        |time| u64::try_from(time.as_millis()).unwrap_or(u64::MAX), |ms| Some(Self::from_millis(ms));
}

/// A timeout as a `u32` of milliseconds. A longer timeout is written as `u32::MAX`, which is safe
/// because the state machines reject that value too.
pub(crate) struct Timeout;

impl Timeout {
    pub(crate) fn write(writer: &mut Writer, timeout: &Duration) {
        writer.write(&u32::try_from(timeout.as_millis()).unwrap_or(u32::MAX));
    }

    pub(crate) fn read(reader: &mut Reader<'_>) -> Result<Duration, DecodeError> {
        Ok(Duration::from_millis(reader.read::<u32>()?.into()))
    }
}

/// A value that contains its key in a map.
pub trait Keyed: Stored {
    /// The type of the key.
    type Key: Ord;

    /// The value's key in its map.
    fn key(&self) -> Self::Key;
}

impl<T: Keyed> Keyed for Arc<T> {
    type Key = T::Key;

    fn key(&self) -> T::Key {
        T::key(self)
    }
}

/// A map of [`Keyed`] values as the list of those values.
#[derive(Debug)]
pub struct ByKey;

impl ByKey {
    /// Writes the values in the order of their keys.
    pub fn write<'a, V: Keyed + 'a>(
        writer: &mut Writer,
        map: impl IntoIterator<Item = (&'a V::Key, &'a V), IntoIter: ExactSizeIterator>,
    ) {
        writer.list(map.into_iter().map(|(_, value)| value));
    }

    /// Reads the values, and derives their keys.
    pub fn read<V: Keyed, M>(reader: &mut Reader<'_>) -> Result<M, DecodeError>
    where
        M: IntoIterator<Item = (V::Key, V)> + FromIterator<(V::Key, V)>,
    {
        let values = reader.ascending(|a: &V, b| a.key() < b.key())?;
        Ok(values.into_iter().map(|value| (value.key(), value)).collect())
    }
}
