//! Encodes and decodes the user's values, and turns a panic in the user's code into a message.

use std::io::{Read, Write};
use std::panic::{AssertUnwindSafe, catch_unwind};

use rmp_serde::Deserializer;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde::{Deserialize, Serialize};

/// The deepest nesting of a command. The state may nest twice as deep, so that it can hold one.
const COMMAND_DEPTH_MAX: usize = 128;

/// The longest message that is kept. A codec may quote a whole value.
const MESSAGE_BYTES_MAX: usize = 1024;

pub(super) fn encode(value: &impl Serialize, out: &mut impl Write) -> Result<(), String> {
    catching(|| rmp_serde::encode::write_named(out, value))?.map_err(message)
}

pub(super) fn decode_command<C: DeserializeOwned>(bytes: &[u8]) -> Result<C, String> {
    let decoder = || {
        let mut decoder = Deserializer::from_read_ref(bytes);
        decoder.set_max_depth(COMMAND_DEPTH_MAX);
        decoder
    };
    // The decoder counts the depth of enums only when it skips them. Each level takes two bytes.
    if bytes.len() >= 2 * COMMAND_DEPTH_MAX {
        IgnoredAny::deserialize(&mut decoder()).map_err(message)?;
    }
    catching(|| C::deserialize(&mut decoder()))?.map_err(message)
}

pub(super) fn decode_state<S: DeserializeOwned>(bytes: &mut impl Read) -> Result<S, String> {
    let mut decoder = Deserializer::new(&mut *bytes);
    decoder.set_max_depth(2 * COMMAND_DEPTH_MAX);
    let state = catching(|| S::deserialize(&mut decoder))?.map_err(message)?;
    // The encoder wraps a length of 2^32 or more, and the value then seems to end early.
    match bytes.read(&mut [0]).map_err(message)? {
        0 => Ok(state),
        _ => Err("bytes are left after the state".to_owned()),
    }
}

/// Runs the user's code. Callers discard whatever a panic may have left half changed.
pub(super) fn catching<T>(code: impl FnOnce() -> T) -> Result<T, String> {
    catch_unwind(AssertUnwindSafe(code)).map_err(|panic| {
        let text = panic.downcast_ref::<String>().map(String::as_str);
        message(text.or(panic.downcast_ref::<&str>().copied()).unwrap_or("a panic"))
    })
}

fn message(cause: impl ToString) -> String {
    let mut text = cause.to_string();
    text.truncate(text.floor_char_boundary(MESSAGE_BYTES_MAX));
    text
}
