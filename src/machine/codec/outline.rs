//! The outline of a type, and the digest of a value.
//!
//! An outline is a tree with a *node* for each path such as `$.users[*].name`. All elements of a
//! collection share a node, so its size follows the type and not the data. A digest has a hash of
//! the whole value, and a tally for each node, which shows where two values differ. Neither is
//! ever stored.

use std::collections::HashMap;
use std::hash::{BuildHasherDefault, Hasher};

/// A recursive type has any number of paths. Beyond this many nodes, paths share a node if their
/// last two steps are equal.
const EXACT_NODES_MAX: usize = 1 << 14;
/// The most nodes, and the most children of one, that can have a name. A hand-written `Serialize`
/// may take names from the data.
const NODES_MAX: usize = 1 << 16;
const CHILDREN_MAX: usize = 1024;

pub(super) type Node = usize;
pub(super) const ROOT: Node = 0;

/// The way from a value to one of its parts.
#[derive(Clone, Copy)]
pub(super) enum Step<'a> {
    /// A field, or the content of a variant.
    Field(&'a str),
    /// A variant without content, or the fields that follow the tag of an enum.
    Tag(&'a str),
    /// A position in a tuple.
    Index(usize),
    /// Any key of a map.
    Key,
    /// Any element of a sequence, or any value of a map.
    Element,
}

impl Step<'_> {
    #[inline(always)]
    pub(super) fn hash(self) -> u64 {
        match self {
            Step::Field(name) => hash_bytes(1, name.as_bytes()),
            Step::Tag(name) => hash_bytes(2, name.as_bytes()),
            Step::Index(index) => mix(3, index as u64),
            Step::Key => mix(4, 0),
            Step::Element => mix(5, 0),
        }
    }
}

#[derive(Default)]
pub(super) struct Entry {
    pub(super) parent: Node,
    /// The last step, as it is shown in a path, and its hash.
    label: String,
    step_hash: u64,
    children: usize,
    /// The text in this field selects a [`Step::Tag`].
    pub(super) holds_tag: bool,
    /// A variant without content is written here.
    pub(super) holds_variant: bool,
    /// A struct or a map ends here, so one that has no further tag is written here.
    pub(super) holds_untagged: bool,
    /// The field that has selected this node, if it is a [`Step::Tag`].
    pub(super) tag: Option<Node>,
    /// The struct that is written here, if there is one.
    pub(super) fields: Option<Fields>,
}

/// What a struct tells the encoder about its fields.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Fields {
    /// It also declares those that it leaves out.
    All,
    /// Serde hides those under `flatten`, so one with `skip_deserializing` and
    /// `skip_serializing_if` looks removed.
    Written,
}

pub(super) struct Outline {
    pub(super) entries: Vec<Entry>,
    by_step: HashMap<u64, Node, BuildHasherDefault<Prehashed>>,
}

impl Outline {
    pub(super) fn new() -> Outline {
        let root = Entry { label: "$".to_owned(), ..Entry::default() };
        Outline { entries: vec![root], by_step: HashMap::default() }
    }

    pub(super) fn nodes(&self) -> std::ops::Range<Node> {
        ROOT..self.entries.len()
    }

    #[inline]
    pub(super) fn find(&self, parent: Node, step: Step<'_>) -> Option<Node> {
        let step_hash = step.hash();
        let exact = self.by_step.get(&mix(parent as u64, step_hash));
        exact.or_else(|| self.by_step.get(&mix(self.entries[parent].step_hash, step_hash))).copied()
    }

    /// Finds or adds a node.
    pub(super) fn child(&mut self, parent: Node, step: Step<'_>) -> Node {
        self.find(parent, step).unwrap_or_else(|| self.add(parent, step))
    }

    #[cold]
    fn add(&mut self, parent: Node, step: Step<'_>) -> Node {
        let node = self.entries.len();
        let is_full = node >= NODES_MAX || self.entries[parent].children >= CHILDREN_MAX;
        let label = match step {
            Step::Tag(_) if is_full => return parent,
            Step::Field(_) | Step::Index(_) if is_full => return self.child(parent, Step::Element),
            Step::Field(name) => format!(".{name}"),
            Step::Tag(name) => format!("({name})"),
            Step::Index(index) => format!("[{index}]"),
            Step::Key => "[key]".to_owned(),
            Step::Element => "[*]".to_owned(),
        };
        let above = &mut self.entries[parent];
        above.children += 1;
        let origin = if node < EXACT_NODES_MAX { parent as u64 } else { above.step_hash };
        self.by_step.insert(mix(origin, step.hash()), node);
        self.entries.push(Entry { parent, label, step_hash: step.hash(), ..Entry::default() });
        node
    }

    pub(super) fn parent(&self, node: Node) -> &Entry {
        &self.entries[self.entries[node].parent]
    }

    /// The nodes that have the same parent, including this one.
    pub(super) fn siblings(&self, node: Node) -> impl Iterator<Item = Node> {
        let parent = self.entries[node].parent;
        self.nodes().skip(1).filter(move |&other| self.entries[other].parent == parent)
    }

    /// The node's name, if it is a field.
    pub(super) fn field(&self, node: Node) -> Option<&str> {
        self.entries[node].label.strip_prefix('.')
    }

    /// The variant's name, if the node is a [`Step::Tag`].
    pub(super) fn variant(&self, node: Node) -> Option<&str> {
        self.entries[node].label.strip_prefix('(')?.strip_suffix(')')
    }

    /// The node and its ancestors, up to the root.
    pub(super) fn upwards(&self, node: Node) -> impl Iterator<Item = Node> {
        let parent =
            |&node: &Node| if node == ROOT { None } else { Some(self.entries[node].parent) };
        std::iter::successors(Some(node), parent)
    }

    pub(super) fn path(&self, node: Node) -> String {
        let mut labels: Vec<&str> = self.upwards(node).map(|it| &*self.entries[it].label).collect();
        labels.reverse();
        labels.concat()
    }
}

/// What a value has at one node.
#[derive(Clone, Copy, Default)]
pub(super) struct Tally {
    /// The sum of the hashes of what is there, without its parts.
    pub(super) sum: u64,
    pub(super) written: u64,
    /// This also counts the fields that `skip_serializing_if` has left out.
    pub(super) declared: u64,
    /// The structs, maps and variants with content. At a [`Step::Tag`], those that have the tag.
    pub(super) maps: u64,
}

impl Tally {
    /// A tag is text, which may change, so `maps` is not part of the shape.
    pub(super) fn has_shape_of(self, other: Tally) -> bool {
        (self.sum, self.written, self.declared) == (other.sum, other.written, other.declared)
    }
}

/// The digest of a value. Only those that were made with one outline can be compared.
#[derive(Clone, Default)]
pub(crate) struct Digest {
    pub(super) hash: u64,
    tallies: Vec<Tally>,
}

impl Digest {
    pub(super) fn at(&self, node: Node) -> Tally {
        self.tallies.get(node).copied().unwrap_or_default()
    }

    #[inline]
    pub(super) fn at_mut(&mut self, node: Node) -> &mut Tally {
        if self.tallies.len() <= node {
            self.tallies.resize(node + 1, Tally::default());
        }
        &mut self.tallies[node]
    }
}

/// Adds a word to a hash. The hash guards against mistakes in types, so it needs no secret key.
#[inline]
pub(super) fn mix(hash: u64, word: u64) -> u64 {
    const GOLDEN_RATIO: u64 = 0x9e37_79b9_7f4a_7c15;
    let input = (!hash).wrapping_mul(GOLDEN_RATIO) ^ word;
    let product = u128::from(input) * u128::from(GOLDEN_RATIO);
    (product >> 64) as u64 ^ product as u64
}

#[inline]
pub(super) fn hash_bytes(seed: u64, bytes: &[u8]) -> u64 {
    let (words, rest) = bytes.as_chunks();
    let hash = words.iter().fold(seed, |hash, word| mix(hash, u64::from_le_bytes(*word)));
    // The leading 1 keeps the length.
    mix(hash, rest.iter().fold(1, |word, &byte| word << 8 | u64::from(byte)))
}

/// The hasher for keys that are hashes.
#[derive(Default)]
struct Prehashed(u64);

impl Hasher for Prehashed {
    fn write(&mut self, _: &[u8]) {
        unreachable!("the keys are u64");
    }

    fn write_u64(&mut self, hash: u64) {
        self.0 = hash;
    }

    fn finish(&self) -> u64 {
        self.0
    }
}
