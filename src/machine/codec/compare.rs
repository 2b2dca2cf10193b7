//! Compares a stored value with the one that was written, and with the one that it decodes to.
//!
//! A difference alone is no fault. A field with `skip_deserializing` comes back changed, and one
//! with an alias comes back under another name. Serde does not reveal these attributes, so a
//! *probe* decodes the value again with the field spoiled. If that changes nothing, the type
//! ignores the field:
//!
//! | the type reads it | the type writes it | meaning |
//! |---|---|---|
//! | yes | yes | it must keep its shape |
//! | yes | no | an alias, or `skip_serializing` |
//! | no | yes | `skip_deserializing` |
//! | no | no | its data would be lost |
//!
//! Another probe replaces the name of a variant. An alias then fails, or gives another variant.
//! If nothing changes, `other` has received the stored name, which would be lost.

use std::collections::{BTreeMap, BTreeSet};
use std::marker::PhantomData;

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::format::machine::Encoding;
use crate::machine::codec::census::{Census, Found};
use crate::machine::codec::decode::{Decoder, Spoil};
use crate::machine::codec::depth::Depth;
use crate::machine::codec::encode::Encoder;
use crate::machine::codec::fault::Fault;
use crate::machine::codec::outline::{Digest, Fields, Node, Outline, ROOT};
use crate::machine::codec::output::{Output, Sink};
use crate::machine::codec::tokens::Stored;

/// The most fields, and the most variants, of one value that are probed one by one. Each probe may
/// decode all of it.
const PROBED_NAMES_MAX: usize = 64;

/// The name of no variant. It has no letters, so a type that changes their case still keeps it.
const SPOILED_NAME: &str = "\u{1}730419\u{1}";

/// What follows if a stored name is replaced.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Effect {
    None,
    OtherValue,
    /// An untagged enum may have swallowed it.
    Error,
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
    pub(crate) encoding: Encoding,
    checks_shapes: bool,
    /// The choices of an encoding that the value that was written may need.
    pub(crate) relevant: Encoding,
    readable_calls: u64,
    outline: Outline,
    /// The digest of what the stored value decodes to.
    decoded: Digest,
    /// The errors that the type swallows while it loads the stored value.
    swallowed: Option<u64>,
    value: PhantomData<fn() -> T>,
}

impl<T: Serialize + DeserializeOwned> Codec<T> {
    pub(crate) fn new(depth: Depth, encoding: Encoding, checks_shapes: bool) -> Codec<T> {
        Codec {
            depth,
            encoding,
            checks_shapes,
            relevant: Encoding::default(),
            readable_calls: 0,
            outline: Outline::new(),
            decoded: Digest::default(),
            swallowed: None,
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
        let mut output = Output::new(&mut buffer, Some(sink), self.encoding);
        output.owes_mark = self.checks_shapes;
        let mut encoder = self.encoder();
        encoder.output = output;
        let digest = encoder.run(value)?;
        let calls = encoder.readable_calls.get();
        self.relevant = Encoding { marks_some: encoder.has_some_nil, is_readable: calls > 0 };
        self.readable_calls = calls;
        Ok(digest)
    }

    pub(crate) fn digest(&mut self, value: &T) -> Result<Digest, Fault> {
        self.encoder().run(value)
    }

    /// A digest that also has numbers, strings, bytes, and the order of lists.
    pub(crate) fn content_digest(&mut self, value: &T) -> Result<Digest, Fault> {
        let mut encoder = self.encoder();
        encoder.has_content = true;
        encoder.run(value)
    }

    /// Returns the value, and the decoder with what it has observed.
    fn decode<'t>(&self, stored: Stored<'_, 't>) -> Result<(T, Decoder<'t>), Fault> {
        let mut decoder = Decoder::new(stored()?, self.depth);
        match decoder.run() {
            Ok(value) => Ok((value, decoder)),
            Err(fault) if fault.is_too_deep() => Err(fault),
            Err(fault) => {
                // Following the path is slow, so only a second pass does.
                decoder = Decoder::new(stored()?, self.depth);
                decoder.path.push('$');
                let _fails_again = decoder.run::<T>();
                Err(fault.at(&decoder.path))
            }
        }
    }

    /// Fails unless `stored` decodes to the shape that was `written`. At most one decoded value
    /// exists at a time.
    pub(crate) fn read_back(
        &mut self,
        stored: Stored<'_, '_>,
        written: &Digest,
    ) -> Result<(), Fault> {
        let (value, Decoder { readable_calls, .. }) = self.decode(stored)?;
        // The readable form helps only where serde's buffer has answered in place of the decoder.
        self.relevant.is_readable &= readable_calls.get() != self.readable_calls;
        self.decoded = self.digest(&value)?;
        drop(value);
        if !self.checks_shapes {
            return Ok(());
        }
        match self.difference(stored, written, &self.decoded.clone())? {
            Some(path) => Err(Fault::reshaped(format!("it comes back changed at {path}"))),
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
        let differs = |&node: &Node| !written.at(node).has_shape_of(other.at(node));
        let differing: Vec<Node> = self.outline.nodes().filter(differs).collect();
        if differing.is_empty() {
            return Ok(Some(self.outline.path(ROOT)));
        }
        let Census { found, .. } = Census::take(&mut self.outline, stored()?)?;
        let mut offsets = Vec::new();
        for &node in &differing {
            let is_kept = |field| written.at(field).declared == other.at(field).declared;
            match self.enclosing_field(node, &found, is_kept) {
                Some(offset) => offsets.push(offset),
                None => return Ok(Some(self.outline.path(node))),
            }
        }
        if self.ignores(stored, &offsets, Spoil::Repetition)? {
            return Ok(None);
        }
        // Bisects for a field that is read.
        let mut suspects = 0..offsets.len();
        while suspects.len() > 1 {
            let middle = suspects.start.midpoint(suspects.end);
            if self.ignores(stored, &offsets[suspects.start..middle], Spoil::Repetition)? {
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
        kept.find_map(|node| found[node].first_offset)
    }

    /// The probe: whether the type ignores all the fields at these offsets.
    fn ignores(
        &mut self,
        stored: Stored<'_, '_>,
        offsets: &[u64],
        spoils: Spoil,
    ) -> Result<bool, Fault> {
        let mut decoder = Decoder::new(stored()?, self.depth);
        decoder.spoils = spoils;
        decoder.spoiled = offsets.iter().copied().collect();
        match decoder.run().and_then(|value| self.digest(&value)) {
            // An untagged enum may have fallen back to a variant that `from` gives the same shape.
            Ok(_) if self.swallowed.is_some_and(|errors| errors != decoder.errors) => Ok(false),
            // It may also have fallen back to another shape. Only the shapes are compared, because
            // the default of an ignored field may be random.
            Ok(probed) => {
                let is_same = |node| probed.at(node).declared == self.decoded.at(node).declared;
                Ok(self.outline.nodes().all(is_same))
            }
            Err(fault) if fault.is_of_log() => Err(fault),
            Err(_) => Ok(false),
        }
    }

    /// Whether the type surely reads the struct that has the fields at these offsets. A plain
    /// struct or a tagged enum fails on a spoiled key or tag. An untagged enum hides that and tries
    /// another variant, so it counts only with `counts_untagged`.
    fn reads_struct(
        &self,
        stored: Stored<'_, '_>,
        offsets: &[u64],
        counts_untagged: bool,
    ) -> Result<bool, Fault> {
        let mut decoder = Decoder::new(stored()?, self.depth);
        decoder.spoiled = offsets.iter().copied().collect();
        decoder.spoils = Spoil::Key;
        match decoder.run::<T>() {
            Err(fault) if fault.is_of_log() => Err(fault),
            Err(fault) => Ok(counts_untagged || fault.is_spoiled()),
            Ok(_) => Ok(counts_untagged && Some(decoder.errors) > self.swallowed),
        }
    }

    /// The probe that decodes with `name` in place of the name that ends at `end`.
    fn replace(
        &mut self,
        stored: Stored<'_, '_>,
        end: u64,
        name: &impl Serialize,
    ) -> Result<Effect, Fault> {
        let mut decoder = Decoder::new(stored()?, self.depth);
        decoder.replacement = Some((end, rmp_serde::to_vec(name).map_err(Fault::new)?));
        let value = match decoder.run() {
            Ok(value) if Some(decoder.errors) == self.swallowed => value,
            Err(fault) if fault.is_of_log() => return Err(fault),
            _ => return Ok(Effect::Error),
        };
        // A catch-all that keeps the name as a string has the same shape with any name. The sink
        // gets a short text in one piece.
        let mut is_kept = false;
        let written = self.write(&value, &mut |bytes| {
            is_kept |= bytes.windows(SPOILED_NAME.len()).any(|it| it == SPOILED_NAME.as_bytes());
            Ok(())
        });
        let Ok(probed) = written else { return Ok(Effect::OtherValue) };
        let is_same = |node| {
            let (probed, decoded) = (probed.at(node), self.decoded.at(node));
            (probed.declared, probed.maps) == (decoded.declared, decoded.maps)
        };
        if !is_kept && self.outline.nodes().all(is_same) {
            return Ok(Effect::None);
        }
        Ok(Effect::OtherValue)
    }

    /// Decodes a value that another program may have stored.
    pub(crate) fn load(
        stored: Stored<'_, '_>,
        depth: Depth,
        refuses_loss: bool,
    ) -> Result<Loaded<T>, Fault> {
        let mut codec = Codec::new(depth, stored()?.encoding, true);
        let (value, Decoder { ignored, errors, .. }) = codec.decode(stored)?;
        codec.swallowed = Some(errors);
        // A type may read what it cannot write, such as a retired variant. There is nothing to
        // compare then.
        let Ok(decoded) = codec.digest(&value) else {
            return Ok(Loaded { value, is_made_up: true });
        };
        codec.decoded = decoded;
        let mut census = Census::take(&mut codec.outline, stored()?)?;
        let mut nodes = census.found.iter().enumerate();
        let is_made_up = nodes.any(|(node, found)| codec.decoded.at(node).written > found.count);
        if refuses_loss {
            census.follow_renames(&codec.decoded, stored)?;
            let unknown_variants = census.unknown_variants();
            let Census { found, is_checked, .. } = census;
            if let Some(field) = codec.lost_field(stored, &found, is_checked, &ignored)? {
                return Err(Fault::reshaped(format!(
                    "this program would lose the stored field {field}"
                )));
            }
            if let Some(variant) = codec.lost_variant(stored, &found, &unknown_variants)? {
                return Err(Fault::reshaped(format!(
                    "this program would lose the stored variant {variant}"
                )));
            }
        }
        Ok(Loaded { value, is_made_up })
    }

    /// Whether a stored field that the decoded value does not declare is gone from its struct.
    ///
    /// Under `flatten`, it may only be skipped. The shape check refuses to store such a field, but
    /// a value may have been stored without that check. So without the mark of a checked value, it
    /// takes a second sign of a changed type: a new field beside it, as after a rename.
    fn is_gone(&self, field: Node, found: &[Found], is_checked: bool) -> bool {
        let is_new = |node: Node| self.decoded.at(node).written > 0 && found[node].count == 0;
        match self.outline.parent(field).fields {
            Some(Fields::All) => true,
            Some(Fields::Written) => is_checked || self.outline.siblings(field).any(is_new),
            None => false,
        }
    }

    /// Whether `field` is in a variant that the type turns into another, as when a lease ends. The
    /// guides then say nothing about its fields, and an unchanged program may do that. An alias, or
    /// a name that `other` receives, can be replaced with the name of a guide to no effect.
    fn is_converted(
        &mut self,
        stored: Stored<'_, '_>,
        found: &[Found],
        field: Node,
    ) -> Result<bool, Fault> {
        let ancestors: Vec<Node> = self.outline.upwards(field).skip(1).collect();
        'ancestors: for node in ancestors {
            let Found { name_end: Some(end), is_declared: false, guides, .. } = &found[node] else {
                continue;
            };
            let is_field =
                self.outline.field(node).is_some() && self.outline.parent(node).fields.is_some();
            if is_field || guides.is_empty() {
                continue;
            }
            for &guide in guides {
                let name = self.outline.variant(guide).or(self.outline.field(guide));
                if let Some(name) = name.map(str::to_owned)
                    && self.replace(stored, *end, &name)? == Effect::None
                {
                    continue 'ancestors;
                }
            }
            return Ok(true);
        }
        Ok(false)
    }

    /// A stored field that the type surely neither reads nor writes.
    ///
    /// Unchanged types must never have one. So a field does not count if its struct is gone, as
    /// when an entry expires. One in an untagged enum counts only in a checked value: an unchecked
    /// one may fit an earlier variant, and then loads without its other fields.
    fn lost_field(
        &mut self,
        stored: Stored<'_, '_>,
        found: &[Found],
        is_checked: bool,
        ignored: &BTreeSet<String>,
    ) -> Result<Option<String>, Fault> {
        let (declared, undeclared): (Vec<Node>, Vec<Node>) =
            self.outline.nodes().partition(|&node| self.decoded.at(node).declared > 0);
        let missing: BTreeMap<u64, Node> = undeclared
            .into_iter()
            .filter(|&node| {
                let is_unknown = found[node].first_offset.is_some() && !found[node].is_declared;
                is_unknown && self.is_gone(node, found, is_checked)
            })
            .filter(|&node| match self.outline.entries[node].tag {
                // An untagged variant may keep the tag in a field of that name.
                Some(field) => self.decoded.at(field).declared < found[field].count,
                None => true,
            })
            .filter_map(|node| Some((found[node].first_offset?, node)))
            .collect();
        if missing.is_empty() {
            return Ok(None);
        }
        // One pass finds all aliases, except those in serde's buffer.
        let mut decoder = Decoder::new(stored()?, self.depth);
        decoder.unread = missing.keys().copied().collect();
        decoder.run::<T>()?;
        for &offset in decoder.unread.iter().take(PROBED_NAMES_MAX) {
            let field = missing[&offset];
            // A unit variant accepts any key, so its tag must be spoiled too.
            let mut offsets = vec![offset];
            offsets.extend(self.outline.parent(field).tag.and_then(|tag| found[tag].first_offset));
            // Variants share a node, so the one with this field may be one that has expired.
            let parent = self.outline.entries[field].parent;
            let counts_untagged = is_checked && !found[parent].has_expired;
            if self.ignores(stored, &[offset], Spoil::Repetition)?
                && self.reads_struct(stored, &offsets, counts_untagged)?
                && self.ignores(stored, &[offset], Spoil::Value)?
                && !self.is_converted(stored, found, field)?
            {
                return Ok(Some(self.outline.path(field)));
            }
        }
        let has_alias = decoder.unread.len() < missing.len();
        if !has_alias {
            return Ok(None);
        }
        // The census can only guess what an alias stands for, and may take a struct for a map.
        let names: BTreeSet<&str> =
            declared.into_iter().filter_map(|node| self.outline.field(node)).collect();
        Ok(ignored.iter().find(|name| !names.contains(name.as_str())).cloned())
    }

    /// One of the `unknown` variants that `other` has received.
    fn lost_variant(
        &mut self,
        stored: Stored<'_, '_>,
        found: &[Found],
        unknown: &[Node],
    ) -> Result<Option<String>, Fault> {
        let unknown: BTreeMap<u64, Node> =
            unknown.iter().filter_map(|&node| Some((found[node].name_end?, node))).collect();
        if unknown.is_empty() {
            return Ok(None);
        }
        // One pass finds all aliases, except those in serde's buffer.
        let mut decoder = Decoder::new(stored()?, self.depth);
        decoder.listed = unknown.keys().map(|&end| (end, None)).collect();
        decoder.run::<T>()?;
        let suspects = decoder.listed.into_iter().filter(|&(_, is_listed)| is_listed != Some(true));
        for (end, is_listed) in suspects.take(PROBED_NAMES_MAX) {
            if self.replace(stored, end, &SPOILED_NAME)? == Effect::None
                && (is_listed == Some(false) || self.depends_on_variant(stored, end)?)
            {
                return Ok(Some(self.outline.path(unknown[&end])));
            }
        }
        Ok(None)
    }

    /// Whether the type reads the variant whose name ends at `end`, and does not then discard it.
    /// If it does, its first variant gives another result than `other`, which is the last.
    fn depends_on_variant(&mut self, stored: Stored<'_, '_>, end: u64) -> Result<bool, Fault> {
        // A tag takes a bare index, and an enum takes one with content. Each refuses the other.
        let effects = [
            self.replace(stored, end, &0_u8)?,
            self.replace(stored, end, &BTreeMap::from([(0_u8, ())]))?,
        ];
        Ok(effects.contains(&Effect::Error) && !effects.contains(&Effect::None))
    }
}
