//! A read-only storage for unit tests, which runs a hook between the calls of a reader. The hook
//! plays a concurrent writer, on the inner storage.

use std::fmt;
use std::io;
use std::ops::Range;
use std::sync::Arc;

use crate::error::{Error, Result};
use crate::io::{Access, FileView, Storage, StorageFile, StorageView};
use crate::sync::plain::Mutex;

const EIO: i32 = 5;

/// A point in a reader's execution.
pub(crate) enum Point<'a> {
    BeforeList,
    AfterList,
    BeforeOpen(&'a str),
    AfterOpen(&'a str),
    BeforeRead,
    /// The hook may alter the bytes, as a concurrent write would.
    AfterRead(&'a str, &'a mut [u8]),
}

pub(crate) type Hook = Box<dyn FnMut(Point<'_>) + Send>;

#[derive(Clone)]
pub(crate) struct Hooked {
    inner: Arc<dyn Storage>,
    hook: Arc<Mutex<Hook>>,
    /// In every file, a read that includes one of these bytes fails.
    pub(crate) unreadable: Range<u64>,
}

impl Hooked {
    pub(crate) fn new(
        inner: impl Storage + 'static,
        hook: impl FnMut(Point<'_>) + Send + 'static,
    ) -> Hooked {
        let hook: Hook = Box::new(hook);
        Hooked { inner: Arc::new(inner), hook: Arc::new(Mutex::new(hook)), unreadable: 0..0 }
    }
}

impl fmt::Debug for Hooked {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Hooked")
    }
}

impl StorageView for Hooked {
    fn inner(&self) -> &dyn Storage {
        &*self.inner
    }

    fn names(&self) -> Result<Vec<String>> {
        self.hook.lock()(Point::BeforeList);
        let names = self.inner.list();
        self.hook.lock()(Point::AfterList);
        names
    }

    fn open_to_read(&self, name: &str) -> Result<Box<dyn StorageFile>> {
        self.hook.lock()(Point::BeforeOpen(name));
        let file = self.inner.open(name, Access::Read);
        self.hook.lock()(Point::AfterOpen(name));
        Ok(Box::new(HookedFile { file: file?, name: name.to_owned(), storage: self.clone() }))
    }
}

#[derive(Debug)]
struct HookedFile {
    file: Box<dyn StorageFile>,
    name: String,
    storage: Hooked,
}

impl FileView for HookedFile {
    fn inner(&self) -> &dyn StorageFile {
        &*self.file
    }

    fn read(&self, buf: &mut [u8], offset: u64) -> Result<usize> {
        let Hooked { hook, unreadable, .. } = &self.storage;
        if offset < unreadable.end && offset + buf.len() as u64 > unreadable.start {
            return Err(Error::io("read", &self.name, io::Error::from_raw_os_error(EIO)));
        }
        hook.lock()(Point::BeforeRead);
        // The simulated disk cannot read past the end of a file; a real one returns no bytes.
        let len = if offset < self.file.bytes()? { self.file.read_at(buf, offset)? } else { 0 };
        hook.lock()(Point::AfterRead(&self.name, &mut buf[..len]));
        Ok(len)
    }
}
