//! Encodes and decodes the user's values, and checks that their shapes do not change on the way.
//!
//! Serde does not promise that a value comes back equal, and the user's types need not implement
//! `PartialEq`. Their bytes cannot tell, because equal values may be written in several ways.
//!
//! | file | job |
//! |---|---|
//! | `command` | stores and loads a command |
//! | `compare` | decides whether a difference is a fault |
//! | `outline`, `census` | what a value, and what its stored bytes, have at each path |
//! | `encode`, `output` | from a value to its bytes and its digest |
//! | `decode`, `tokens` | from bytes to a value |
//! | `depth`, `fault` | limits on nesting; errors and panics |
//!
//! The codec is MessagePack. JSON allows only strings as keys. The codec must also bring back long
//! strings and a JSON `null`, which not every CBOR crate does.
//!
//! A value gets the second encoding only if the first does not bring it back. The first is plain
//! MessagePack in its compact forms, which other programs can read. The price is that a snapshot is
//! written again when the state first needs another encoding.

mod census;
mod command;
mod compare;
mod decode;
mod depth;
mod encode;
mod fault;
mod outline;
mod output;
#[cfg(not(ringwal_model))]
#[cfg(test)]
mod tests;
mod tokens;

pub(super) use command::{load_command, store_command};
pub(super) use compare::{Codec, Loaded};
pub(super) use depth::{Depth, STACK_BYTES, with_stack};
pub(super) use encode::is_deep;
pub(super) use fault::{Fault, catching};
pub(super) use outline::Digest;
pub(super) use tokens::Tokens;
