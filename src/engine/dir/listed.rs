//! Lets a reader without a lock begin with names that its caller has listed for many shards.
//!
//! If each shard listed the directory itself, `verify` would take time in the square of their
//! number. The names may be outdated, as those of any listing beside a writer. Such a reader
//! therefore confirms damage with a second attempt, and that one lists the directory.
//!
//! Threading: any thread. The lock is a leaf.

use std::fmt::Debug;
use std::marker::PhantomData;
use std::ops::Deref;

use crate::engine::options::Builder;
use crate::error::Result;
use crate::io::{Access, Storage, StorageFile, StorageView};
use crate::sync::plain::Mutex;

/// A view whose first listing may be a given one. `S` points to a storage that lives for `'s`.
#[derive(Debug)]
pub(crate) struct Listed<'s, S> {
    storage: S,
    lifetime: PhantomData<&'s ()>,
    names: Mutex<Option<Vec<String>>>,
}

impl Builder {
    /// Gives a reader the names of the shard's files. It may miss the records that were
    /// acknowledged after they were listed. Only for the commands.
    #[doc(hidden)]
    pub fn listed(mut self, names: Vec<String>) -> Builder {
        self.options.listed = Some(names);
        self
    }

    pub(crate) fn with_listed<'s, S>(&self, storage: S) -> Listed<'s, S> {
        Listed { storage, lifetime: PhantomData, names: Mutex::new(self.options.listed.clone()) }
    }
}

impl<'s, S: Deref<Target = dyn Storage + 's> + Send + Sync + Debug> StorageView for Listed<'s, S> {
    fn inner(&self) -> &dyn Storage {
        &*self.storage
    }

    fn names(&self) -> Result<Vec<String>> {
        let given = self.names.lock().take();
        match given {
            Some(names) => Ok(names),
            None => self.storage.list(),
        }
    }

    fn open_to_read(&self, name: &str) -> Result<Box<dyn StorageFile>> {
        self.storage.open(name, Access::Read)
    }
}
