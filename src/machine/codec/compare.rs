//! Compares a stored value with the one that was written, and with the one that it decodes to.
//!
//! A difference alone is no fault. A field with `skip_deserializing` comes back changed, and one
//! with an alias comes back under another name. Serde does not reveal these attributes, so a
//! *probe* decodes the value again with the field spoiled. If that changes nothing, the type
//! ignores the field:
//!
//! | the type reads it | the type writes it | meaning |
//! |---|---|---|
//! | yes | yes | it must come back equal |
//! | yes | no | an alias, or `skip_serializing` |
//! | no | yes | `skip_deserializing` |
//! | no | no | its data would be lost |

use std::collections::BTreeSet;
use std::marker::PhantomData;

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::format::machine::Encoding;
use crate::machine::codec::census::{self, Found};
use crate::machine::codec::decode::Decoder;
use crate::machine::codec::depth::Depth;
use crate::machine::codec::encode::Encoder;
use crate::machine::codec::fault::Fault;
use crate::machine::codec::outline::{Digest, Node, Outline, ROOT};
use crate::machine::codec::output::{Output, Sink};
use crate::machine::codec::tokens::Tokens;
use crate::machine::codec::tripwire;

/// The most fields of one value that are probed one by one. Each probe may decode all of it.
const PROBED_FIELDS_MAX: usize = 64;

/// Reads a stored value from its beginning.
pub(crate) type Stored<'s, 't> = &'s dyn Fn() -> Result<Tokens<'t>, Fault>;

/// Which stored fields a program may drop.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum MayDrop {
    Nothing,
    /// Those that may belong to another variant of an untagged enum.
    Untagged,
    Anything,
}

/// A decoded value.
pub(crate) struct Loaded<T> {
    pub(crate) value: T,
    /// Whether it has parts that are not stored, such as the default of a new field.
    pub(crate) is_made_up: bool,
}

/// Encodes, decodes and compares values of one type.
pub(crate) struct Codec<T> {
    depth: Depth,
    encoding: Encoding,
    /// The choices of an encoding that make a difference to the value that was written.
    pub(crate) relevant: Encoding,
    outline: Outline,
    /// The digest of what the stored value decodes to.
    decoded: Digest,
    value: PhantomData<fn() -> T>,
}

impl<T: Serialize + DeserializeOwned> Codec<T> {
    pub(crate) fn new(depth: Depth, encoding: Encoding) -> Codec<T> {
        Codec {
            depth,
            encoding,
            relevant: Encoding::default(),
            outline: Outline::new(),
            decoded: Digest::default(),
            value: PhantomData,
        }
    }

    fn encoder(&mut self) -> Encoder<'_> {
        let mut encoder = Encoder::new(self.depth, self.encoding);
        encoder.outline = Some(&mut self.outline);
        encoder
    }

    pub(crate) fn write(&mut self, value: &T, sink: Sink<'_>) -> Result<Digest, Fault> {
        let mut buffer = Vec::new();
        let output = Output::new(&mut buffer, Some(sink), self.encoding);
        let mut encoder = self.encoder();
        encoder.output = output;
        let digest = encoder.run(value)?;
        self.relevant = encoder.relevant.get();
        Ok(digest)
    }

    pub(crate) fn digest(&mut self, value: &T) -> Result<Digest, Fault> {
        self.encoder().run(value)
    }

    /// A digest that also has the order of lists.
    pub(crate) fn ordered_digest(&mut self, value: &T) -> Result<Digest, Fault> {
        let mut encoder = self.encoder();
        encoder.orders_lists = true;
        encoder.run(value)
    }

    /// Returns the value, and the fields that it was seen to ignore.
    fn decode(&self, stored: Stored<'_, '_>) -> Result<(T, BTreeSet<String>), Fault> {
        let mut decoder = Decoder::new(stored()?, self.depth);
        match decoder.run() {
            Ok(value) => Ok((value, decoder.ignored)),
            Err(fault) => match fault.offset().map(|offset| stored()?.path_to(offset)) {
                Some(Ok(path)) => Err(fault.at(&path)),
                _ => Err(fault),
            },
        }
    }

    /// Fails unless `stored` decodes to the value that was `written`. At most one decoded value
    /// exists at a time.
    pub(crate) fn read_back(
        &mut self,
        stored: Stored<'_, '_>,
        written: &Digest,
    ) -> Result<(), Fault> {
        self.decoded = self.digest(&self.decode(stored)?.0)?;
        match self.difference(stored, written, &self.decoded.clone())? {
            Some(path) => Err(Fault::new(format!("it comes back changed at {path}"))),
            None => Ok(()),
        }
    }

    /// A path at which another value differs from the one that was `written`, outside the fields
    /// with `skip_deserializing`. Call [`read_back`](Self::read_back) first.
    pub(crate) fn difference(
        &mut self,
        stored: Stored<'_, '_>,
        written: &Digest,
        other: &Digest,
    ) -> Result<Option<String>, Fault> {
        if written.hash == other.hash {
            return Ok(None);
        }
        let differs = |&node: &Node| written.at(node) != other.at(node);
        let differing: Vec<Node> = self.outline.nodes().filter(differs).collect();
        if differing.is_empty() {
            return Ok(Some(self.outline.path(ROOT)));
        }
        let found = census::take(&mut self.outline, stored()?)?;
        let mut offsets = Vec::new();
        for &node in &differing {
            let is_kept = |field| written.at(field).declared == other.at(field).declared;
            match self.enclosing_field(node, &found, is_kept) {
                Some(offset) => offsets.push(offset),
                None => return Ok(Some(self.outline.path(node))),
            }
        }
        if self.ignores(stored, &offsets)? {
            return Ok(None);
        }
        // Bisects for a field that is read.
        let mut suspects = 0..offsets.len();
        while suspects.len() > 1 {
            let middle = suspects.start.midpoint(suspects.end);
            if self.ignores(stored, &offsets[suspects.start..middle])? {
                suspects.start = middle;
            } else {
                suspects.end = middle;
            }
        }
        Ok(Some(self.outline.path(differing[suspects.start])))
    }

    /// The offset of the nearest field at or above `node` that is stored and that the type still
    /// writes. If the type ignores it, nothing inside it has to come back.
    fn enclosing_field(
        &self,
        node: Node,
        found: &[Found],
        is_kept: impl Fn(Node) -> bool,
    ) -> Option<u64> {
        let mut kept = self.outline.upwards(node).filter(|&node| is_kept(node));
        kept.find_map(|node| Some(found[node].samples.first()?.offset))
    }

    /// The probe: whether the type ignores all the fields at these offsets.
    fn ignores(&mut self, stored: Stored<'_, '_>, offsets: &[u64]) -> Result<bool, Fault> {
        let mut decoder = Decoder::new(stored()?, self.depth);
        decoder.spoiled = offsets.to_vec();
        decoder.spoiled.sort_unstable();
        match decoder.run().and_then(|value| self.digest(&value)) {
            // An untagged enum may have fallen back to another variant. Only the shapes are
            // compared, because the default of an ignored field may be random.
            Ok(probed) => {
                let is_same = |node| probed.at(node).declared == self.decoded.at(node).declared;
                Ok(self.outline.nodes().all(is_same))
            }
            Err(fault) if fault.is_of_log() => Err(fault),
            Err(_) => Ok(false),
        }
    }

    /// Whether the ignored field at `offset` is read by another variant of an untagged enum.
    ///
    /// Release 0.1.2 stored a value that fits an earlier variant, and loaded it as that variant,
    /// without its other fields. Its logs must still open, and no record says which release wrote
    /// it. But unchanged types know such a field, whereas they do not know an added one.
    fn is_of_another_variant(&self, stored: Stored<'_, '_>, offset: u64) -> Result<bool, Fault> {
        if self.encoding != Encoding::default() {
            return Ok(false);
        }
        let variants_that_pass = |spoiled| {
            let mut decoder = Decoder::new(stored()?, self.depth);
            decoder.spoiled = spoiled;
            decoder.tripwire = Some(offset);
            let before = tripwire::trips();
            match decoder.run::<T>() {
                Err(fault) if fault.is_of_log() => Err(fault),
                _ => Ok(tripwire::trips() - before),
            }
        };
        Ok(variants_that_pass(vec![offset])? < variants_that_pass(Vec::new())?)
    }

    /// Decodes a value that another program may have stored.
    pub(crate) fn load(
        stored: Stored<'_, '_>,
        depth: Depth,
        may_drop: MayDrop,
    ) -> Result<Loaded<T>, Fault> {
        let mut codec = Codec::new(depth, stored()?.encoding);
        let (value, ignored) = codec.decode(stored)?;
        // A type may read what it cannot write, such as a retired variant. There is nothing to
        // compare then.
        let Ok(decoded) = codec.digest(&value) else {
            return Ok(Loaded { value, is_made_up: true });
        };
        codec.decoded = decoded;
        let found = census::take(&mut codec.outline, stored()?)?;
        let is_made_up =
            codec.outline.nodes().any(|node| codec.decoded.at(node).written > found[node].count);
        if may_drop != MayDrop::Anything
            && let Some(field) = codec.lost_field(stored, &found, &ignored, may_drop)?
        {
            return Err(Fault::new(format!("this program would lose the stored field {field}")));
        }
        Ok(Loaded { value, is_made_up })
    }

    /// A stored field that the type neither reads nor writes.
    fn lost_field(
        &mut self,
        stored: Stored<'_, '_>,
        found: &[Found],
        ignored: &BTreeSet<String>,
        may_drop: MayDrop,
    ) -> Result<Option<String>, Fault> {
        let is_kept = |node: Node| found[node].count <= self.decoded.at(node).declared;
        let mut missing = Vec::new();
        let mut enclosing = Vec::new();
        for node in self.outline.nodes().filter(|&node| !is_kept(node)) {
            let Some(name) = self.outline.field(node) else { continue };
            let may_be_untagged = !ignored.contains(name) && !self.outline.follows_tag(node);
            if may_drop == MayDrop::Nothing || !may_be_untagged {
                missing.push(node);
                enclosing.push(self.enclosing_field(node, found, is_kept));
            }
        }
        // With unchanged types, all of them are inside fields with `skip_deserializing`.
        if let Some(offsets) = enclosing.iter().copied().collect::<Option<Vec<u64>>>()
            && (offsets.is_empty() || self.ignores(stored, &offsets)?)
        {
            return Ok(None);
        }
        let mut skipped = BTreeSet::new();
        let mut probed_fields = 0;
        for (node, enclosing) in missing.into_iter().zip(enclosing) {
            if probed_fields == PROBED_FIELDS_MAX || skipped.contains(&enclosing) {
                continue;
            }
            probed_fields += 1;
            for sample in &found[node].samples {
                if !self.ignores(stored, &[sample.offset])?
                    || self.is_of_another_variant(stored, sample.offset)?
                {
                    continue;
                }
                if enclosing.is_none() || !self.ignores(stored, enclosing.as_slice())? {
                    return Ok(Some(self.outline.path(node)));
                }
                skipped.insert(enclosing);
            }
        }
        // The census cannot look inside a field that is stored under an alias.
        let declared = self.outline.nodes().filter(|&node| self.decoded.at(node).declared > 0);
        let names: BTreeSet<&str> = declared.filter_map(|node| self.outline.field(node)).collect();
        Ok(ignored.iter().find(|name| !names.contains(name.as_str())).cloned())
    }
}
