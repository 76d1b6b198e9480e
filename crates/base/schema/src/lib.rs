//! The logic of a Confluent-compatible schema registry, without I/O.
//!
//! [`Schema::parse`] compiles Avro, JSON Schema or Protobuf into a flat table of types that refer
//! to each other by index. Compatibility checks, validation and decoding walk that table. The
//! compatibility rules and their names are those of Confluent's registry.
//!
//! # Untrusted input
//!
//! Brokers run this code on schemas and records from clients. Every walk therefore has a depth
//! limit that fits a 2 MiB stack in a debug build, and a budget of steps where references can
//! multiply the work. The `limits` module lists them. References resolve only to the given
//! dependencies and to built-in files: nothing is fetched.
//!
//! # Libraries
//!
//! `protox-parse` and `prost-reflect` compile .proto source. `regex-syntax` has Unicode's tables,
//! and `regex-lite` matches the patterns that are not ECMA-262. Avro, JSON Schema and its patterns
//! are our own code, because the budgets must be counted inside the walk, and because `apache-avro`
//! and `jsonschema` would bring large dependency trees into every build. `serde_json` parses
//! JSON, but the writer is ours, because its output identifies stored schemas.
//!
//! # Stored schemas
//!
//! A registered schema must parse for as long as records name it. So [`Schema::parse`] never becomes
//! stricter, and new restrictions go into [`Schema::check_new`].

mod avro;
mod comparison;
mod diff;
mod encoder;
mod error;
mod json;
mod json_schema;
mod limits;
mod protobuf;
mod reader;
mod schema;

pub use comparison::Incompatibility;
pub use diff::{DiffLine, diff};
pub use encoder::Encoder;
pub use error::{InvalidPayload, InvalidSchema};
pub use limits::DEPTH_MAX;
pub use schema::{Dependency, Schema};
