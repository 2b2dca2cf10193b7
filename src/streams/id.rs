//! Stream identifiers, and a map keyed by them.

use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;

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
                let (bytes, limit) = (name.len() as u64, NAME_BYTES_MAX as u64);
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

/// A map keyed by stream, whose lookups do not copy the name.
#[derive(Debug)]
pub(crate) struct ById<T> {
    numbers: HashMap<u64, T>,
    names: HashMap<Arc<str>, T>,
}

impl<T> Default for ById<T> {
    fn default() -> ById<T> {
        ById { numbers: HashMap::new(), names: HashMap::new() }
    }
}

impl<T> ById<T> {
    pub(crate) fn get(&self, id: IdRef<'_>) -> Option<&T> {
        match id {
            IdRef::Number(number) => self.numbers.get(&number),
            IdRef::Name(name) => self.names.get(name),
        }
    }

    pub(crate) fn get_or_insert(&mut self, id: IdRef<'_>, new: impl FnOnce() -> T) -> &mut T {
        match id {
            IdRef::Number(number) => self.numbers.entry(number).or_insert_with(new),
            IdRef::Name(name) => {
                if !self.names.contains_key(name) {
                    self.names.insert(name.into(), new());
                }
                self.names.get_mut(name).expect("it was there or was just entered")
            }
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.numbers.len() + self.names.len()
    }

    pub(crate) fn values(&self) -> impl Iterator<Item = &T> {
        self.numbers.values().chain(self.names.values())
    }

    pub(crate) fn retain(&mut self, mut keeps: impl FnMut(&T) -> bool) {
        self.numbers.retain(|_, value| keeps(value));
        self.names.retain(|_, value| keeps(value));
    }

    pub(crate) fn into_pairs(self) -> impl Iterator<Item = (StreamId, T)> {
        let numbers = self.numbers.into_iter().map(|(number, value)| (number.into(), value));
        let names = self.names.into_iter().map(|(name, value)| (StreamId::Name(name), value));
        numbers.chain(names)
    }
}
