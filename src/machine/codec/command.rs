//! Stores and loads commands. Each function first tries a shortcut that needs no outline.

use std::any::type_name;
use std::mem::discriminant;

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::format::machine::Encoding;
use crate::machine::codec::compare::{Codec, Loaded};
use crate::machine::codec::decode::Decoder;
use crate::machine::codec::depth::Depth;
use crate::machine::codec::encode::Encoder;
use crate::machine::codec::fault::Fault;
use crate::machine::codec::output::Output;
use crate::machine::codec::tokens::Tokens;
use crate::{Error, Result};

/// Appends `command` to `record`, in the first encoding in which it keeps its shape. Returns the
/// command as replay will see it, which is without its skipped fields.
pub(crate) fn store_command<C: Serialize + DeserializeOwned>(
    command: &C,
    record: &mut Vec<u8>,
    record_bytes_max: usize,
    checks_shapes: bool,
) -> Result<C> {
    let head_bytes = record.len();
    let mut relevant = Encoding::default();
    let mut fault = None;
    let mut has_failed_to_encode = false;
    for encoding in Encoding::ALL {
        // Any other attempt could succeed only by chance.
        if encoding.and(relevant) != encoding {
            continue;
        }
        record.truncate(head_bytes);
        let mut output = Output::new(record, None, encoding);
        output.owes_mark = checks_shapes;
        let hash = encode(command, encoding, output);
        if record.len() > record_bytes_max {
            let limit = record_bytes_max as u64;
            return Err(Error::RecordTooLarge { bytes: record.len() as u64, limit });
        }
        let stored = || Tokens::of(&record[head_bytes..]);
        let decoded = hash.clone().and_then(|_| Decoder::new(stored()?, Depth::COMMAND).run());
        let has_shape = |decoded: &C| {
            is_same_variant(command, decoded)
                && encode(decoded, encoding, Output::default()).ok() == hash.clone().ok()
        };
        let decoded = match decoded {
            Ok(decoded) if !checks_shapes || has_shape(&decoded) => return Ok(decoded),
            decoded => decoded,
        };
        let mut codec = Codec::new(Depth::COMMAND, encoding, checks_shapes);
        let written = codec.write(command, &mut |_| Ok(()));
        // The last encoding loses the least, so its fault is the one to correct.
        fault = match written.and_then(|it| codec.read_back(&stored, &it)).and(decoded) {
            Ok(decoded) if is_same_variant(command, &decoded) => return Ok(decoded),
            Ok(_) => Some(Fault::reshaped("it comes back as another variant at $")),
            Err(fault) => Some(fault),
        };
        if hash.is_ok() {
            relevant = codec.relevant;
        }
        // A value that one encoding cannot write must get to the last, whose fault says why.
        has_failed_to_encode |= hash.is_err();
        relevant.is_readable |= has_failed_to_encode;
    }
    Err(fault.expect("there is an encoding").refused())
}

/// Two variants of an untagged enum may look alike to serde. Those of a `Cow` mean the same.
fn is_same_variant<C>(one: &C, other: &C) -> bool {
    discriminant(one) == discriminant(other) || type_name::<C>().starts_with("alloc::borrow::Cow<")
}

/// Decodes a command that another program may have stored.
pub(crate) fn load_command<C: Serialize + DeserializeOwned>(
    bytes: &[u8],
    refuses_loss: bool,
) -> Result<Loaded<C>, Fault> {
    let encoding = Tokens::of(bytes)?.encoding;
    let mut again = Vec::with_capacity(bytes.len());
    let mut decoder = Decoder::new(Tokens::of(bytes)?, Depth::COMMAND);
    if let Ok(value) = decoder.run() {
        let mut output = Output::new(&mut again, None, encoding);
        output.owes_mark = decoder.has_read_mark();
        if encode(&value, encoding, output).is_ok() && again == bytes {
            return Ok(Loaded { value, is_made_up: false });
        }
    }
    Codec::load(&|| Tokens::of(bytes), Depth::COMMAND, refuses_loss)
}

/// Returns the command's hash.
fn encode(command: &impl Serialize, encoding: Encoding, output: Output<'_>) -> Result<u64, Fault> {
    let mut encoder = Encoder::new(Depth::COMMAND, encoding);
    encoder.output = output;
    Ok(encoder.run(command)?.hash)
}
