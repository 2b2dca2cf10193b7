//! Stream identifiers, and a map keyed by them.

use std::fmt;
use std::sync::Arc;

use crate::collections::{Cursor, PagedMap};
use crate::{Error, Result};

/// The maximum length of a stream's name in bytes. A name must not be empty.
pub const NAME_BYTES_MAX: usize = 255;

/// The identifier of a stream: a number or a name. The number 7 and the name `"7"` are different
/// streams.
///
/// Every record stores its stream's identifier, so a short one saves space. A small number takes
/// one byte.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum StreamId {
    /// A number.
    Number(u64),
    /// A name of 1 to [`NAME_BYTES_MAX`] bytes.
    Name(Arc<str>),
}

impl From<u64> for StreamId {
    fn from(number: u64) -> StreamId {
        StreamId::Number(number)
    }
}

impl From<&str> for StreamId {
    fn from(name: &str) -> StreamId {
        StreamId::Name(name.into())
    }
}

impl From<String> for StreamId {
    fn from(name: String) -> StreamId {
        StreamId::Name(name.into())
    }
}

impl From<&StreamId> for StreamId {
    fn from(id: &StreamId) -> StreamId {
        id.clone()
    }
}

impl fmt::Display for StreamId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            StreamId::Number(number) => write!(f, "{number}"),
            StreamId::Name(name) => write!(f, "{name:?}"),
        }
    }
}

impl StreamId {
    /// Fails if the name is empty or too long.
    pub(crate) fn check(&self) -> Result<()> {
        match self {
            StreamId::Name(name) if !(1..=NAME_BYTES_MAX).contains(&name.len()) => {
                let bytes = name.len() as u64;
                let limit = NAME_BYTES_MAX as u64;
                Err(Error::StreamName { bytes, limit })
            }
            _ => Ok(()),
        }
    }

    pub(crate) fn as_ref(&self) -> IdRef<'_> {
        match self {
            StreamId::Number(number) => IdRef::Number(*number),
            StreamId::Name(name) => IdRef::Name(name),
        }
    }
}

/// A borrowed [`StreamId`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum IdRef<'a> {
    Number(u64),
    Name(&'a str),
}

impl IdRef<'_> {
    pub(crate) fn to_id(self) -> StreamId {
        match self {
            IdRef::Number(number) => number.into(),
            IdRef::Name(name) => name.into(),
        }
    }
}

/// A map keyed by stream, whose lookups do not copy the name.
#[derive(Debug)]
pub(crate) struct ById<T> {
    numbers: PagedMap<u64, T>,
    names: PagedMap<Arc<str>, T>,
}

impl<T> Default for ById<T> {
    fn default() -> ById<T> {
        ById { numbers: PagedMap::default(), names: PagedMap::default() }
    }
}

impl<T> ById<T> {
    pub(crate) fn get(&self, id: IdRef<'_>) -> Option<&T> {
        match id {
            IdRef::Number(number) => self.numbers.get(&number),
            IdRef::Name(name) => self.names.get(name),
        }
    }

    pub(crate) fn get_mut(&mut self, id: IdRef<'_>) -> Option<&mut T> {
        match id {
            IdRef::Number(number) => self.numbers.get_mut(&number),
            IdRef::Name(name) => self.names.get_mut(name),
        }
    }

    pub(crate) fn insert(&mut self, id: StreamId, value: T) {
        match id {
            StreamId::Number(number) => self.numbers.insert(number, value),
            StreamId::Name(name) => self.names.insert(name, value),
        };
    }

    pub(crate) fn remove(&mut self, id: IdRef<'_>) {
        match id {
            IdRef::Number(number) => self.numbers.remove(&number),
            IdRef::Name(name) => self.names.remove(name),
        };
    }

    pub(crate) fn len(&self) -> usize {
        self.numbers.len() + self.names.len()
    }

    /// The next values of a scan, or `None` after its end; see [`PagedMap::next_page`].
    pub(crate) fn next_page(&self, [numbers, names]: &mut [Cursor; 2]) -> Option<Vec<T>>
    where
        T: Clone,
    {
        if numbers.is_done() && names.is_done() {
            return None;
        }
        Some(self.numbers.next_page(numbers).chain(self.names.next_page(names)).cloned().collect())
    }

    /// All entries. The map's memory is freed as they are taken.
    pub(crate) fn into_pairs(self) -> impl Iterator<Item = (StreamId, T)> {
        let numbers = self.numbers.into_entries().map(|(number, value)| (number.into(), value));
        let names = self.names.into_entries().map(|(name, value)| (StreamId::Name(name), value));
        numbers.chain(names)
    }
}
