//! Messages in which every field has a value other than its default, for the tests.

use bytes::Bytes;

use crate::{Float, Records, Uuid};

/// Generates a distinct value for each field, so that a test notices if two fields are swapped.
pub(crate) trait Sample {
    fn sample(next: &mut u8) -> Self;
}

macro_rules! samples {
    ($($type:ty: |$n:ident| $value:expr;)*) => {$(
        impl Sample for $type {
            fn sample(next: &mut u8) -> Self {
                *next = *next % 100 + 2;
                let $n = *next;
                $value
            }
        }
    )*};
}

samples! {
    bool: |_n| true;
    i8: |n| n as Self;
    i16: |n| n.into();
    u16: |n| n.into();
    i32: |n| n.into();
    i64: |n| n.into();
    Float: |n| Float(n.into());
    Uuid: |n| Uuid(n.into());
    String: |n| "é".repeat(n.into());
    Bytes: |n| vec![n; usize::from(n) * 20].into();
    Records: |n| Records(vec![vec![n; 2_000].into()]);
}

impl<T: Sample> Sample for Option<T> {
    fn sample(next: &mut u8) -> Self {
        Some(T::sample(next))
    }
}

impl<T: Sample> Sample for Vec<T> {
    fn sample(next: &mut u8) -> Self {
        vec![T::sample(next), T::sample(next)]
    }
}
