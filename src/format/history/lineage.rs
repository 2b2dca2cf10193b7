//! [`Lineage`]: whether two logs may be copies of each other, by their ids and origins. No I/O.
//!
//! The first 8 bytes of a log's id are random, and are the tag of its batches. The last 8 are
//! random too, or else the *mark*: the ASCII bytes `salvaged`. A salvage marks the id of the new
//! log, unless that log is provably a prefix of the old one, and an import does so if its export
//! was edited or had the mark. An excerpt from an archive always has it.
//!
//! A marked id is also the origin of its log's history, and a restore takes it as its own id. So
//! `state` and `history` each have the mark, and either one can be lost.

const MARK: [u8; 8] = *b"salvaged";

/// A log's id, and the origin of its history if it has one.
///
/// Both are needed, because a restore from an archive has a new id and keeps its origin, whereas a
/// replica keeps the id with which it began and takes its leader's origin.
#[derive(Clone, Copy, Debug)]
pub struct Lineage {
    id: [u8; 16],
    origin: Option<[u8; 16]>,
}

impl Lineage {
    /// The lineage of a log with this id and this origin.
    pub fn new(id: [u8; 16], origin: Option<[u8; 16]>) -> Lineage {
        Lineage { id, origin }
    }

    /// Whether the two logs share an id or an origin. If not, they may still have the same records,
    /// as after an import.
    pub fn is_related_to(self, other: Lineage) -> bool {
        self.ids().any(|own| other.ids().any(|its| its == own))
    }

    /// Whether the two logs are not copies of each other, whatever their records say.
    ///
    /// A salvage renumbers the records before a gap, and the later ones keep their positions. So
    /// the last record of a copy of the old log is in the new log too, although earlier ones
    /// differ. Check this before [`History::compare`](super::History::compare), for which one
    /// common record proves all earlier ones.
    pub fn excludes(self, other: Lineage) -> bool {
        !self.is_related_to(other) && (self.has_mark() || other.has_mark())
    }

    /// Whether the id or the origin has the mark.
    pub fn has_mark(self) -> bool {
        self.marked_id().is_some()
    }

    pub(crate) fn marked_id(self) -> Option<[u8; 16]> {
        self.ids().find(is_marked)
    }

    fn ids(self) -> impl Iterator<Item = [u8; 16]> {
        std::iter::once(self.id).chain(self.origin)
    }
}

pub(crate) fn is_marked(id: &[u8; 16]) -> bool {
    id.ends_with(&MARK)
}

/// Gives `id` the mark, and leaves its tag as it is.
pub(crate) fn mark(id: &mut [u8; 16]) {
    id[8..].copy_from_slice(&MARK);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_unrelated_logs_of_which_one_has_the_mark_exclude_each_other() {
        let [old, imported, restored] = [[1; 16], [2; 16], [3; 16]];
        let [salvaged, again] = [*b"44444444salvaged", *b"55555555salvaged"];
        for (one, other, excludes) in [
            ((old, Some(old)), (imported, None), false),
            ((old, Some(old)), (salvaged, None), true),
            ((old, None), (restored, Some(salvaged)), true),
            ((salvaged, Some(salvaged)), (again, Some(again)), true),
            ((salvaged, Some(salvaged)), (imported, Some(imported)), true),
            ((salvaged, None), (salvaged, None), false),
            ((salvaged, None), (restored, Some(salvaged)), false),
            ((imported, Some(salvaged)), (restored, Some(salvaged)), false),
        ] {
            let [one, other] = [one, other].map(|(id, origin)| Lineage::new(id, origin));
            assert_eq!(one.excludes(other), excludes, "{one:?}, {other:?}");
            assert_eq!(other.excludes(one), excludes, "{other:?}, {one:?}");
        }
    }
}
