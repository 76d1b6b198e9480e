//! Tests of the repository rather than of the binary: the crate layering, the packaging and the
//! documentation.

#![cfg(test)]

mod arrows;
mod docs;
mod packaging;
mod pages;
