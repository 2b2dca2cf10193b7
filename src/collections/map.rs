//! A hash map that is never rehashed as a whole.
//!
//! A hash table that grows or shrinks moves all its entries at once, and needs both allocations
//! meanwhile. A [`PagedMap`] divides the range of hashes among tables of bounded size, as in
//! extendible hashing:
//!
//! ```text
//! position   0                        2³¹          3 * 2³⁰     2³²
//! directory  | 0         | 0          | 1          | 2         |
//! pages      | table 0                | table 1    | table 2   |
//! ```
//!
//! 1. No change moves the entries of more than one page.
//! 2. A full page is split in the middle of its range. Pages are never merged, so a [`Cursor`]
//!    always points to the start of one. An emptied page keeps a few words.
//! 3. A page shrinks once it is less than three eighths full.
//!
//! Threading: there are no locks. A scan can release the map's lock between two pages.

use std::borrow::Borrow;
use std::collections::HashMap;
use std::hash::{BuildHasher, Hash, RandomState};
use std::ops::Range;

/// The capacity of a standard table with 8,192 buckets. Splitting one takes well under a
/// millisecond. Unit tests use 32 buckets, so that their maps have many pages.
const PAGE_ENTRIES: usize = if cfg!(test) { 28 } else { 7168 };
/// The end of the range of positions.
const END: u64 = 1 << 32;

/// A hash map made of pages.
#[derive(Debug)]
pub(crate) struct PagedMap<K, V, S = RandomState> {
    hasher: S,
    /// The page of each of a power of two of equal ranges of positions.
    directory: Vec<usize>,
    pages: Vec<Page<K, V, S>>,
    len: usize,
}

#[derive(Debug)]
struct Page<K, V, S> {
    positions: Range<u64>,
    /// The capacity of the table. What it reports itself falls as removals leave tombstones.
    capacity: usize,
    table: HashMap<K, V, S>,
}

/// The progress of a scan. It stays valid while the map changes.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Cursor(u64);

impl Cursor {
    pub(crate) fn is_done(self) -> bool {
        self.0 == END
    }
}

impl<K, V, S: Clone + Default> Default for PagedMap<K, V, S> {
    fn default() -> PagedMap<K, V, S> {
        let hasher = S::default();
        PagedMap { directory: vec![0], pages: vec![Page::new(0..END, 0, &hasher)], hasher, len: 0 }
    }
}

impl<K, V, S: Clone> Page<K, V, S> {
    fn new(positions: Range<u64>, capacity: usize, hasher: &S) -> Page<K, V, S> {
        let table = HashMap::with_capacity_and_hasher(capacity, hasher.clone());
        Page { positions, capacity, table }
    }
}

impl<K: Eq + Hash, V, S: BuildHasher + Clone> PagedMap<K, V, S> {
    pub(crate) fn get<Q: Eq + Hash + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        self.pages[self.page_of(key)].table.get(key)
    }

    pub(crate) fn get_mut<Q: Eq + Hash + ?Sized>(&mut self, key: &Q) -> Option<&mut V>
    where
        K: Borrow<Q>,
    {
        let at = self.page_of(key);
        self.pages[at].table.get_mut(key)
    }

    /// Returns the previous value.
    pub(crate) fn insert(&mut self, key: K, value: V) -> Option<V> {
        let mut at = self.page_of(&key);
        if self.pages[at].table.len() >= PAGE_ENTRIES {
            self.split(at);
            at = self.page_of(&key);
        }
        let page = &mut self.pages[at];
        let previous = page.table.insert(key, value);
        page.capacity = page.capacity.max(page.table.capacity());
        self.len += usize::from(previous.is_none());
        previous
    }

    pub(crate) fn remove<Q: Eq + Hash + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        let at = self.page_of(key);
        let page = &mut self.pages[at];
        let removed = page.table.remove(key)?;
        self.len -= 1;
        // Half the table is then three quarters full, so it does not have to grow again soon.
        if page.table.len() < page.capacity * 3 / 8 {
            page.table.shrink_to_fit();
            page.capacity = page.table.capacity();
        }
        Some(removed)
    }

    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// The memory of the tables: an entry and a control byte per bucket.
    pub(crate) fn bytes(&self) -> usize {
        // A table fills up to seven eighths of its buckets, or all but one if it is small.
        let buckets = |page: &Page<K, V, S>| match page.capacity {
            0 => 0,
            capacity => (capacity * 8 / 7).next_power_of_two(),
        };
        self.pages.iter().map(buckets).sum::<usize>() * (size_of::<(K, V)>() + 1)
    }

    /// The values of the page at `cursor`, which moves to the next page. There are none once it is
    /// done. A scan returns each key that stays in the map once, and no key twice.
    pub(crate) fn next_page<'m>(
        &'m self,
        cursor: &mut Cursor,
    ) -> impl Iterator<Item = &'m V> + use<'m, K, V, S> {
        let page = self.directory.get(self.cell_of(cursor.0)).map(|&at| &self.pages[at]);
        cursor.0 = page.map_or(END, |page| page.positions.end);
        page.into_iter().flat_map(|page| page.table.values())
    }

    /// Whether a scan has returned the page of this key.
    pub(crate) fn has_passed(&self, cursor: Cursor, key: &K) -> bool {
        self.position(key) < cursor.0
    }

    #[cfg(any(test, feature = "datawal"))]
    pub(crate) fn keys(&self) -> impl Iterator<Item = &K> {
        self.pages.iter().flat_map(|page| page.table.keys())
    }

    /// All entries. Each page is freed once its entries are taken.
    pub(crate) fn into_entries(self) -> impl Iterator<Item = (K, V)> {
        self.pages.into_iter().flat_map(|page| page.table)
    }

    fn position<Q: Hash + ?Sized>(&self, key: &Q) -> u64 {
        // A table uses the lowest bits of a hash and the highest seven. Those must still vary
        // within a page.
        (self.hasher.hash_one(key) >> 24) % END
    }

    fn page_of<Q: Hash + ?Sized>(&self, key: &Q) -> usize {
        // The first case saves hashing the key twice.
        if self.pages.len() == 1 { 0 } else { self.directory[self.cell_of(self.position(key))] }
    }

    /// The index in the directory of a position.
    fn cell_of(&self, position: u64) -> usize {
        ((position * self.directory.len() as u64) / END) as usize
    }

    #[cold]
    fn split(&mut self, lower: usize) {
        let Range { start, end } = self.pages[lower].positions;
        let middle = start.midpoint(end);
        let upper = self.pages.len();
        assert!(start < middle, "a keyed hash does not give a page of keys the same position");
        if self.cell_of(start) == self.cell_of(middle) {
            self.directory = self.directory.iter().flat_map(|&page| [page, page]).collect();
        }
        let cells = self.cell_of(middle)..self.cell_of(end);
        self.directory[cells].fill(upper);
        // Both halves get new tables. Removals would leave tombstones in the old one, and it would
        // double to get rid of them.
        let half = |positions| Page::new(positions, PAGE_ENTRIES, &self.hasher);
        let full = std::mem::replace(&mut self.pages[lower], half(start..middle));
        self.pages.push(half(middle..end));
        for (key, value) in full.table {
            let at = if self.position(&key) < middle { lower } else { upper };
            self.pages[at].table.insert(key, value);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn map_of(keys: Range<u64>) -> PagedMap<u64, u64> {
        let mut map = PagedMap::default();
        keys.for_each(|key| assert_eq!(map.insert(key, key), None));
        map
    }

    #[test]
    fn pages_stay_small_and_their_memory_follows_the_entries() {
        let mut map = map_of(0..5000);
        assert!(map.pages.iter().all(|page| page.table.len() <= 2 * PAGE_ENTRIES));
        assert_eq!((map.len(), map.keys().count()), (5000, 5000));
        for key in 0..5000 {
            assert_eq!(map.insert(key, key + 1), Some(key));
        }
        for key in 0..5000 {
            assert_eq!(map.remove(&key), Some(key + 1));
            assert_eq!(map.get(&key), None);
            if key % 500 == 499 {
                assert!(map.bytes() <= map.len() * 17 * 4, "{} bytes after {key}", map.bytes());
            }
        }
    }

    #[test]
    fn a_scan_returns_each_key_once_while_pages_split_and_shrink() {
        let (mut map, mut cursor, mut found) = (map_of(0..1000), Cursor::default(), Vec::new());
        for round in 0..10_000 {
            found.extend(map.next_page(&mut cursor).copied().filter(|&key| key < 1000));
            if cursor.is_done() {
                break;
            }
            let passed = (0..1000).filter(|key| map.has_passed(cursor, key));
            assert_eq!(passed.count(), found.len());
            for key in 1000..2000 {
                match round {
                    3 => _ = map.insert(key, key),
                    30 => _ = map.remove(&key),
                    _ => break,
                }
            }
        }
        assert_eq!(map.next_page(&mut cursor).count(), 0);
        found.sort_unstable();
        assert_eq!(found, Vec::from_iter(0..1000));
    }
}
