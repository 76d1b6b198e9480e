//! Protocol Buffers, in the syntaxes proto2 and proto3.
//!
//! The libraries compile .proto source. They never link a client's descriptor: we print it as
//! source first, so both forms pass the same checks. The normalized text is the compiled descriptor
//! printed again. Payloads and compatibility checks use only the small model below.

mod builtin;
mod compare;
mod compile;
mod decode;
mod descriptor;
mod encode;
mod indexes;
mod model;
mod options;
mod print;
mod print_message;
mod screen;
mod validate;
mod well_known;
mod wire;

pub(crate) use compare::compare;
pub(crate) use compile::{Parsed, parse};
pub(crate) use decode::decode;
pub(crate) use encode::MessageType;
pub(crate) use model::Model;
pub(crate) use validate::validate;
