//! Counts what a stored value has at each node of an outline, without its type.
//!
//! MessagePack writes a struct like a map. Only the outline tells a field from a key.
//!
//! The outline has the names that the type writes, so it lacks a field or a variant that is stored
//! under an alias, or that `other` receives. Serde does not say what such a name has become. But
//! that must be a sibling of which the decoded value has *gained* more than is stored. So a second
//! census continues inside the name, with all those siblings as its *guides*. A field that any of
//! them declares does not count as lost.

use std::collections::BTreeSet;
use std::ops::Range;

use crate::machine::codec::fault::Fault;
use crate::machine::codec::outline::{Digest, Fields, Node, Outline, ROOT, Step};
use crate::machine::codec::tokens::{Stored, Token, Tokens};

/// What is stored at one node.
#[derive(Clone, Default)]
pub(super) struct Found {
    pub(super) count: u64,
    /// As [`Tally::maps`](super::outline::Tally::maps).
    maps: u64,
    /// Where its first value begins, if the node is a field.
    pub(super) first_offset: Option<u64>,
    /// The nodes that it may have become, if the outline lacked it.
    guides: Vec<Node>,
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
        let renamed = self.known_nodes..self.found.len();
        for node in renamed.clone() {
            let parent = self.outline.entries[node].parent;
            // The name may be that of a variant whose values have all expired.
            if !self.found[parent].has_expired {
                self.guide(node, self.gained_parts(&[parent]));
            }
        }
        if !renamed.clone().any(|node| self.has_parts(node)) {
            return Ok(());
        }
        for found in &mut self.found {
            found.count = 0;
        }
        self.next_value(&mut stored()?, Some(ROOT))?;
        self.allow_for_moves(renamed);
        Ok(())
    }

    /// A conversion may have moved a struct away from its guides, with a field that it declares but
    /// never reads. The content of a variant is then among the gains. That of a field may be in no
    /// place at all, as with `skip_serializing`, so a name that is declared anywhere will do.
    fn allow_for_moves(&mut self, renamed: Range<Node>) {
        let outline = &*self.outline;
        let gained: BTreeSet<_> = self.gained.iter().map(|&it| outline.field(it)).collect();
        let all: BTreeSet<_> = (ROOT..renamed.start).map(|it| outline.field(it)).collect();
        let is_renamed_field = |node| {
            renamed.contains(&node)
                && outline.field(node).is_some()
                && outline.parent(node).fields.is_some()
        };
        for (node, found) in self.found.iter_mut().enumerate().skip(renamed.end) {
            let names = if outline.upwards(node).any(is_renamed_field) { &all } else { &gained };
            found.is_declared |= names.contains(&outline.field(node));
        }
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
            _ => tokens.skip(token),
        }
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
            self.found[field].first_offset.get_or_insert(tokens.offset());
            if let Token::Text(bytes) = self.next_value(tokens, Some(field))?
                && self.outline.entries[field].holds_tag
            {
                let tag = String::from_utf8_lossy(tokens.last(bytes));
                node = self.find_or_add(node, Step::Tag(&tag));
                self.outline.entries[node].tag = Some(field);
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
        let name = String::from_utf8_lossy(tokens.take(bytes)?);
        if let Some(keys) = keys
            && self.find(node, Step::Field(&name)).is_none()
        {
            self.found[keys].count += 1;
            return Ok(None);
        }
        Ok(Some(self.find_or_add(node, Step::Field(&name))))
    }
}
