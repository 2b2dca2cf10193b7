//! Counts what a stored value has at each node of an outline, without its type.
//!
//! MessagePack writes a struct like a map. Only the outline tells a field from a key.
//!
//! The outline has the names that the type writes, so it lacks a field or a variant that is stored
//! under an alias, or that `other` receives. Serde does not say what such a name has become. But
//! that must be a sibling of which the decoded value has *gained* more than is stored. So a second
//! census continues inside the name, with all those siblings as its *guides*. A field that any of
//! them declares does not count as lost.
//!
//! An untagged variant may also receive a tag that the outline lacks. If the decoded value has such
//! a variant in that place, the tag and the fields after it count as fields of that variant.

use std::collections::BTreeSet;

use crate::machine::codec::fault::Fault;
use crate::machine::codec::outline::{Digest, Fields, Node, Outline, ROOT, Step};
use crate::machine::codec::tokens::{Stored, Token, Tokens};

/// The most unknown texts that get a node in one place. Beside variants, texts can be data.
const UNKNOWN_TEXTS_MAX: usize = 64;

/// What is stored at one node.
#[derive(Clone, Default)]
pub(super) struct Found {
    pub(super) count: u64,
    /// As [`Tally::maps`](super::outline::Tally::maps).
    maps: u64,
    /// Where its first value begins, if the node is a field, or a tag in an untagged variant.
    pub(super) first_offset: Option<u64>,
    /// Where its name first ends, if the node may be a variant.
    pub(super) name_end: Option<u64>,
    unknown_texts: usize,
    /// The nodes that it may have become, if the outline lacked it.
    pub(super) guides: Vec<Node>,
    /// The struct that its parent has become may declare a field of this name.
    pub(super) is_declared: bool,
    /// Some of its maps are not in the decoded value, as when entries expire.
    pub(super) has_expired: bool,
}

pub(super) struct Census<'o> {
    outline: &'o mut Outline,
    known_nodes: usize,
    gained: Vec<Node>,
    /// An entry for each node.
    pub(super) found: Vec<Found>,
    /// Whether the value has the mark of a checked one.
    pub(super) is_checked: bool,
}

impl<'o> Census<'o> {
    /// Fields and tags that the outline lacks are added, but not their parts.
    pub(super) fn take(outline: &'o mut Outline, mut tokens: Tokens<'_>) -> Result<Self, Fault> {
        let known_nodes = outline.nodes().len();
        let found = vec![Found::default(); known_nodes];
        let mut census =
            Census { outline, known_nodes, gained: Vec::new(), found, is_checked: false };
        census.next_value(&mut tokens, Some(ROOT))?;
        census.is_checked = tokens.is_checked;
        Ok(census)
    }

    /// Adds the parts of the fields and tags that the outline has lacked. The outline must be that
    /// of `decoded` alone.
    pub(super) fn follow_renames(
        &mut self,
        decoded: &Digest,
        stored: Stored<'_, '_>,
    ) -> Result<(), Fault> {
        for (node, found) in self.found[..self.known_nodes].iter_mut().enumerate() {
            let tally = decoded.at(node);
            found.has_expired = found.maps > tally.maps;
            if tally.written > found.count || tally.maps > found.maps {
                self.gained.push(node);
            }
        }
        let mut renamed = self.known_nodes..self.found.len();
        for node in renamed.clone() {
            let parent = self.outline.entries[node].parent;
            // The name may be that of a variant whose values have all expired.
            if !self.found[parent].has_expired {
                self.guide(node, self.gained_parts(&[parent]));
            }
        }
        if !renamed.any(|node| self.has_parts(node)) {
            return Ok(());
        }
        for found in &mut self.found {
            found.count = 0;
        }
        self.next_value(&mut stored()?, Some(ROOT))?;
        Ok(())
    }

    /// The stored names that the decoded value lacks, in places where it has gained a variant
    /// without content. `other` may have received them. A variant with a field that no guide
    /// declares is left out, because that field shows whether the type knows the variant.
    pub(super) fn unknown_variants(&self) -> Vec<Node> {
        let parent = |node: Node| self.outline.entries[node].parent;
        let unknown = || self.outline.nodes().filter(|&node| !self.is_known(node));
        let with_fields: BTreeSet<Node> = unknown().map(parent).collect();
        let gained = self.gained.iter().filter(|&&node| self.outline.variant(node).is_some());
        let gainers: BTreeSet<Node> = gained.map(|&node| parent(node)).collect();
        let has_gained = |node: Node| {
            gainers.contains(&node) || self.found[node].guides.iter().any(|it| gainers.contains(it))
        };
        unknown()
            .filter(|node| self.found[*node].name_end.is_some() && !with_fields.contains(node))
            .filter(|&node| has_gained(parent(node)))
            .collect()
    }

    /// Whether the decoded value has this stored field or variant: either at the same path, or
    /// inside one of the fields or variants to which an alias may have renamed its parent.
    fn is_known(&self, node: Node) -> bool {
        node < self.known_nodes || self.found[node].is_declared
    }

    fn has_parts(&self, node: Node) -> bool {
        node < self.known_nodes || !self.found[node].guides.is_empty()
    }

    fn gained_parts(&self, parents: &[Node]) -> Vec<Node> {
        let is_part =
            |&node: &Node| node != ROOT && parents.contains(&self.outline.entries[node].parent);
        self.gained.iter().copied().filter(is_part).collect()
    }

    /// Makes `node` resemble its guides.
    fn guide(&mut self, node: Node, guides: Vec<Node>) {
        let entries = &mut self.outline.entries;
        let has = |fields| guides.iter().any(|&it| entries[it].fields == Some(fields));
        entries[node].fields = [Fields::Written, Fields::All].into_iter().find(|&it| has(it));
        entries[node].holds_tag = guides.iter().any(|&it| entries[it].holds_tag);
        entries[node].holds_variant = guides.iter().any(|&it| entries[it].holds_variant);
        entries[node].holds_untagged = guides.iter().any(|&it| entries[it].holds_untagged);
        self.found[node].guides = guides;
    }

    /// Finds a part of `node`, or adds it if a guide has it.
    fn find(&mut self, node: Node, step: Step<'_>) -> Option<Node> {
        if let Some(part) = self.outline.find(node, step) {
            return Some(part);
        }
        let parts = self.found[node].guides.iter().filter_map(|&it| self.outline.find(it, step));
        let guides: Vec<Node> = parts.filter(|&part| part < self.known_nodes).collect();
        if guides.is_empty() { None } else { Some(self.add(node, step, guides, true)) }
    }

    fn find_or_add(&mut self, node: Node, step: Step<'_>) -> Node {
        self.find(node, step).unwrap_or_else(|| {
            self.add(node, step, self.gained_parts(&self.found[node].guides), false)
        })
    }

    fn add(&mut self, node: Node, step: Step<'_>, guides: Vec<Node>, is_declared: bool) -> Node {
        let part = self.outline.child(node, step);
        // A full outline returns a node that it already has.
        if part == self.found.len() {
            self.found.push(Found { is_declared, ..Found::default() });
            self.guide(part, guides);
        }
        part
    }

    fn next_value(&mut self, tokens: &mut Tokens<'_>, node: Option<Node>) -> Result<Token, Fault> {
        let token = tokens.next()?;
        self.value(tokens, node, token)?;
        Ok(token)
    }

    fn value(
        &mut self,
        tokens: &mut Tokens<'_>,
        node: Option<Node>,
        token: Token,
    ) -> Result<(), Fault> {
        let Some(node) = node else { return tokens.skip(token) };
        self.found[node].count += 1;
        match token {
            Token::Array(length) if self.has_parts(node) => self.array(tokens, node, length),
            Token::Map(length) if self.has_parts(node) => self.map(tokens, node, length),
            Token::Text(bytes) => {
                tokens.take(bytes)?;
                self.text(node, tokens.last(bytes), tokens.offset());
                Ok(())
            }
            _ => tokens.skip(token),
        }
    }

    /// Counts a text as the name of a variant, if the type writes variants at `node`.
    fn text(&mut self, node: Node, text: &[u8], end: u64) {
        if !self.outline.entries[node].holds_variant {
            return;
        }
        let name = String::from_utf8_lossy(text);
        if self.find(node, Step::Tag(&name)).is_none() {
            if self.found[node].unknown_texts == UNKNOWN_TEXTS_MAX {
                return;
            }
            self.found[node].unknown_texts += 1;
        }
        let variant = self.find_or_add(node, Step::Tag(&name));
        self.found[variant].maps += 1;
        self.found[variant].name_end.get_or_insert(end);
    }

    fn array(&mut self, tokens: &mut Tokens<'_>, node: Node, length: u32) -> Result<(), Fault> {
        let element = self.find(node, Step::Element);
        for index in 0..length as usize {
            let part = self.find(node, Step::Index(index)).or(element);
            self.next_value(tokens, part)?;
        }
        Ok(())
    }

    fn map(&mut self, tokens: &mut Tokens<'_>, mut node: Node, length: u32) -> Result<(), Fault> {
        self.found[node].maps += 1;
        for left in (0..length).rev() {
            let Some(field) = self.key(tokens, node)? else {
                let element = self.find(node, Step::Element);
                self.next_value(tokens, element)?;
                continue;
            };
            let offset = tokens.offset();
            self.found[field].first_offset.get_or_insert(offset);
            // This is how a variant with content is stored.
            if length == 1 {
                self.found[field].name_end.get_or_insert(offset);
            }
            if let Token::Text(bytes) = self.next_value(tokens, Some(field))?
                && self.outline.entries[field].holds_tag
            {
                let name = String::from_utf8_lossy(tokens.last(bytes));
                let tag = self.find_or_add(node, Step::Tag(&name));
                self.outline.entries[tag].tag = Some(field);
                self.found[tag].name_end.get_or_insert(tokens.offset());
                if !self.is_known(tag) && self.outline.entries[node].holds_untagged {
                    // A map keeps every field, and so the tag too.
                    if self.find(node, Step::Key).is_none() {
                        self.found[tag].first_offset.get_or_insert(offset);
                    }
                    continue;
                }
                node = tag;
                self.found[node].maps += 1;
                if !self.has_parts(node) {
                    return tokens.skip(Token::Map(left));
                }
            }
        }
        Ok(())
    }

    /// Reads a key in the map at `node`. If it is the name of a field, returns that field's node.
    fn key(&mut self, tokens: &mut Tokens<'_>, node: Node) -> Result<Option<Node>, Fault> {
        let keys = self.find(node, Step::Key);
        let token = tokens.next()?;
        let Token::Text(bytes) = token else {
            return self.value(tokens, keys, token).map(|()| None);
        };
        tokens.take(bytes)?;
        let name = String::from_utf8_lossy(tokens.last(bytes));
        if let Some(keys) = keys
            && self.find(node, Step::Field(&name)).is_none()
        {
            self.found[keys].count += 1;
            self.text(keys, name.as_bytes(), tokens.offset());
            return Ok(None);
        }
        Ok(Some(self.find_or_add(node, Step::Field(&name))))
    }
}
