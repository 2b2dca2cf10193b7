//! Stores and loads commands. Each function first tries a shortcut that needs no outline.

use std::any::type_name;
use std::mem::discriminant;

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::format::machine::Encoding;
use crate::machine::codec::compare::{Codec, Loaded, MayDrop};
use crate::machine::codec::decode::decode;
use crate::machine::codec::depth::Depth;
use crate::machine::codec::encode::Encoder;
use crate::machine::codec::fault::Fault;
use crate::machine::codec::output::Output;
use crate::machine::codec::tokens::Tokens;
use crate::{Error, Result};

/// Appends `command` to `record`, in the first encoding in which it comes back equal. Returns the
/// command as replay will see it, which is without its skipped fields.
pub(crate) fn store_command<C: Serialize + DeserializeOwned>(
    command: &C,
    record: &mut Vec<u8>,
    record_bytes_max: usize,
) -> Result<C> {
    let head_bytes = record.len();
    let mut fault = None;
    for encoding in Encoding::ALL {
        record.truncate(head_bytes);
        let hash = encode(command, encoding, Output::new(record, None, encoding));
        if record.len() > record_bytes_max {
            let limit = record_bytes_max as u64;
            return Err(Error::RecordTooLarge { bytes: record.len() as u64, limit });
        }
        match hash.and_then(|hash| read_back(command, hash, encoding, &record[head_bytes..])) {
            Ok(decoded) => return Ok(decoded),
            // The last encoding loses the least, so its fault is the one to correct.
            Err(latest) => fault = Some(latest),
        }
    }
    Err(fault.expect("there is an encoding").refused())
}

fn read_back<C: Serialize + DeserializeOwned>(
    command: &C,
    hash: u64,
    encoding: Encoding,
    bytes: &[u8],
) -> Result<C, Fault> {
    let decoded = match decode(Tokens::of(bytes)?, Depth::COMMAND) {
        Ok(decoded) if encode(&decoded, encoding, Output::default())? == hash => decoded,
        decoded => {
            let mut codec = Codec::new(Depth::COMMAND, encoding);
            let written = codec.digest(command)?;
            codec.read_back(&|| Tokens::of(bytes), &written)?;
            decoded?
        }
    };
    // Two variants of an untagged enum may look alike to serde. Those of a `Cow` mean the same.
    if discriminant(command) != discriminant(&decoded)
        && !type_name::<C>().starts_with("alloc::borrow::Cow<")
    {
        return Err(Fault::new("it comes back as another variant at $"));
    }
    Ok(decoded)
}

/// Decodes a command that another program may have stored.
pub(crate) fn load_command<C: Serialize + DeserializeOwned>(
    bytes: &[u8],
    may_drop: MayDrop,
) -> Result<Loaded<C>, Fault> {
    let encoding = Tokens::of(bytes)?.encoding;
    let mut again = Vec::with_capacity(bytes.len());
    if let Ok(value) = decode(Tokens::of(bytes)?, Depth::COMMAND)
        && encode(&value, encoding, Output::new(&mut again, None, encoding)).is_ok()
        && again == bytes
    {
        return Ok(Loaded { value, is_made_up: false });
    }
    Codec::load(&|| Tokens::of(bytes), Depth::COMMAND, may_drop)
}

/// Returns the command's hash.
fn encode(command: &impl Serialize, encoding: Encoding, output: Output<'_>) -> Result<u64, Fault> {
    let mut encoder = Encoder::new(Depth::COMMAND, encoding);
    encoder.output = output;
    Ok(encoder.run(command)?.hash)
}
