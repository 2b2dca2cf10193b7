//! Counts what a stored value has at each node of an outline, without its type.
//!
//! MessagePack writes a struct like a map. Only the outline tells a field from a key.

use crate::machine::codec::fault::Fault;
use crate::machine::codec::outline::{Node, Outline, ROOT, Step};
use crate::machine::codec::tokens::{Token, Tokens};

/// What is stored at one node.
#[derive(Clone, Default)]
pub(super) struct Found {
    pub(super) count: u64,
    /// Where its first value begins, if the node is a field.
    pub(super) first_offset: Option<u64>,
}

/// Returns an entry for each node, and whether the value has the mark of a checked one.
/// Fields that the outline lacks are added, but not their parts.
pub(super) fn take(outline: &mut Outline, tokens: Tokens<'_>) -> Result<(Vec<Found>, bool), Fault> {
    let known_nodes = outline.nodes().len();
    let found = vec![Found::default(); known_nodes];
    let mut census = Census { outline, tokens, known_nodes, found };
    census.next_value(Some(ROOT))?;
    Ok((census.found, census.tokens.is_checked))
}

struct Census<'o, 't> {
    outline: &'o mut Outline,
    tokens: Tokens<'t>,
    known_nodes: usize,
    found: Vec<Found>,
}

impl Census<'_, '_> {
    fn next_value(&mut self, node: Option<Node>) -> Result<Token, Fault> {
        let token = self.tokens.next()?;
        self.value(node, token)?;
        Ok(token)
    }

    fn value(&mut self, node: Option<Node>, token: Token) -> Result<(), Fault> {
        let Some(node) = node else { return self.tokens.skip(token) };
        self.found[node].count += 1;
        match token {
            Token::Array(length) if node < self.known_nodes => self.array(node, length),
            Token::Map(length) if node < self.known_nodes => self.map(node, length),
            _ => self.tokens.skip(token),
        }
    }

    fn array(&mut self, node: Node, length: u32) -> Result<(), Fault> {
        let element = self.outline.find(node, Step::Element);
        for index in 0..length as usize {
            self.next_value(self.outline.find(node, Step::Index(index)).or(element))?;
        }
        Ok(())
    }

    fn map(&mut self, mut node: Node, length: u32) -> Result<(), Fault> {
        for _ in 0..length {
            let Some(field) = self.key(node)? else {
                self.next_value(self.outline.find(node, Step::Element))?;
                continue;
            };
            self.found[field].first_offset.get_or_insert(self.tokens.offset());
            if let Token::Text(bytes) = self.next_value(Some(field))?
                && self.outline.entries[field].holds_tag
            {
                let tag = String::from_utf8_lossy(self.tokens.last(bytes));
                node = self.outline.find(node, Step::Tag(&tag)).unwrap_or(node);
            }
        }
        Ok(())
    }

    /// Reads a key in the map at `node`. If it is the name of a field, returns that field's node.
    fn key(&mut self, node: Node) -> Result<Option<Node>, Fault> {
        let keys = self.outline.find(node, Step::Key);
        let token = self.tokens.next()?;
        let Token::Text(bytes) = token else { return self.value(keys, token).map(|()| None) };
        let name = String::from_utf8_lossy(self.tokens.take(bytes)?);
        if let Some(keys) = keys
            && self.outline.find(node, Step::Field(&name)).is_none()
        {
            self.found[keys].count += 1;
            return Ok(None);
        }
        let field = self.outline.child(node, Step::Field(&name));
        self.found.resize_with(self.outline.nodes().len(), Found::default);
        Ok(Some(field))
    }
}
