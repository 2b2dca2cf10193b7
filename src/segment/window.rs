//! The read buffer of a scan, and the slices of it that readers share.
//!
//! ```text
//! file    |........| batch | batch | batch.....|.....................|
//! window           ^start          [ carried   |  read next          ]
//! ```
//!
//! 1. If a batch crosses the end of the window, its bytes move to the front, and the next chunk is
//!    read after them. So a scan reads every byte once, in chunks of up to [`WINDOW_BYTES`].
//! 2. A slice shares the window's buffer, which is then immutable. While a slice is alive, the
//!    window allocates a new buffer for the next chunk; otherwise it reuses its own. So a scan
//!    whose slices are dropped does not allocate.
//! 3. The window holds at most the current batch and one more chunk. Its capacity is at most twice
//!    that.
//!
//! Threading: a window has one owner; slices may be sent to any thread.

use std::fmt;
use std::ops::Deref;
use std::sync::Arc;

use crate::error::{Error, Result};
use crate::io::StorageFile;
use crate::io::bad_blocks::read_readable;

/// The size of one read, unless a batch is larger.
pub(crate) const WINDOW_BYTES: usize = 1 << 20;

/// The first read of a page of records.
pub(crate) const PAGE_READ_BYTES: usize = 8 << 10;

/// Fails if a batch is large and its `bytes` cannot be allocated, which would abort the process.
pub(crate) fn require_memory(bytes: usize) -> Result<()> {
    let mut probe = Vec::<u8>::new();
    if bytes > 8 * WINDOW_BYTES && probe.try_reserve_exact(bytes).is_err() {
        let batch = format!("a batch of {bytes} bytes");
        return Err(Error::io("allocate", batch, std::io::ErrorKind::OutOfMemory.into()));
    }
    // The compiler may remove an allocation that nothing uses.
    std::hint::black_box(&probe);
    Ok(())
}

/// A part of a file in memory. Clones share the buffer.
#[derive(Clone, Default)]
pub(crate) struct Window {
    bytes: Arc<Vec<u8>>,
    /// The offset of `bytes[0]` in the file.
    start: u64,
    /// The number of times that it has read the file.
    pub(super) reads: u64,
}

impl Window {
    /// A window that holds `bytes`, which are at `start` in the file.
    pub(crate) fn holding(bytes: Arc<Vec<u8>>, start: u64) -> Window {
        Window { bytes, start, reads: 0 }
    }

    /// Makes the window hold `len` bytes from `at` on, or fewer if the file ends. `left` is the
    /// most that it should hold from `at` on, such as the rest of the file.
    ///
    /// An unreadable block is an error only if it has some of the `len` bytes. Either way, the
    /// window holds the bytes before it.
    pub(crate) fn load(
        &mut self,
        file: &dyn StorageFile,
        at: u64,
        len: usize,
        left: u64,
    ) -> Result<()> {
        let held = self.after(at).len();
        if held >= len {
            return Ok(());
        }
        let left = usize::try_from(left).unwrap_or(usize::MAX);
        let size = len.max(left.min(held + WINDOW_BYTES));
        require_memory(size)?;
        self.reads += 1;
        let bytes = self.carry(held, size);
        let read = match read_readable(file, &mut bytes[held..], at + held as u64) {
            Ok(read) => read,
            Err(error) => {
                bytes.clear();
                return Err(error);
            }
        };
        bytes.truncate(held + read.len);
        self.start = at;
        match read.error {
            Some(error) if held + read.len < len => Err(error),
            _ => Ok(()),
        }
    }

    /// Makes the window hold the bytes from `from` to `end`, for a reader that goes backwards. It
    /// reads only those before its start. If the file is shorter, the window is empty.
    pub(crate) fn load_before(
        &mut self,
        file: &dyn StorageFile,
        from: u64,
        end: u64,
    ) -> Result<()> {
        let size = usize::try_from(end - from).unwrap_or(usize::MAX);
        require_memory(size)?;
        let is_adjacent = (from..end).contains(&self.start) && !self.after(end - 1).is_empty();
        let held = if is_adjacent { (end - self.start) as usize } else { 0 };
        let new = size - held;
        let suits = (size..=2 * size.max(WINDOW_BYTES)).contains(&self.bytes.capacity());
        if let Some(bytes) = Arc::get_mut(&mut self.bytes).filter(|_| suits) {
            bytes.resize(size, 0);
            bytes.copy_within(..held, new);
        } else {
            let mut bytes = vec![0; size];
            bytes[new..].copy_from_slice(&self.bytes[..held]);
            self.bytes = Arc::new(bytes);
        }
        self.start = from;
        let bytes = Arc::make_mut(&mut self.bytes);
        let read = file.read_at(&mut bytes[..new], from);
        if !matches!(read, Ok(read) if read == new) {
            bytes.clear();
        }
        read.map(drop)
    }

    /// The offset of the first byte, if it has one.
    pub(crate) fn start(&self) -> Option<u64> {
        (!self.is_empty()).then_some(self.start)
    }

    /// The window's memory, resized to `size`, with its last `held` bytes moved to the front.
    fn carry(&mut self, held: usize, size: usize) -> &mut Vec<u8> {
        let from = self.bytes.len() - held;
        let suits = (size / 2..=2 * size.max(WINDOW_BYTES)).contains(&self.bytes.capacity());
        match Arc::get_mut(&mut self.bytes).filter(|_| suits) {
            Some(bytes) if from > 0 => bytes.copy_within(from.., 0),
            Some(_) => {}
            None => {
                // Zeroed memory from the allocator is often free.
                let mut bytes = vec![0; size];
                bytes[..held].copy_from_slice(&self.bytes[from..]);
                self.bytes = Arc::new(bytes);
            }
        }
        let bytes = Arc::make_mut(&mut self.bytes);
        bytes.resize(size, 0);
        bytes
    }

    /// Keeps only the memory for `len` bytes from `at` on.
    pub(crate) fn shrink_to(&mut self, at: u64, len: usize) {
        if self.bytes.capacity() > len {
            let held = self.after(at);
            self.bytes = Arc::new(held[..len.min(held.len())].to_vec());
            self.start = at;
        }
    }

    /// The bytes in the window from `at` on.
    #[inline]
    pub(crate) fn after(&self, at: u64) -> &[u8] {
        let skip = at.checked_sub(self.start).and_then(|skip| usize::try_from(skip).ok());
        skip.and_then(|skip| self.bytes.get(skip..)).unwrap_or(&[])
    }

    /// A shared slice of the `len` bytes at `at`, if the window holds them.
    #[inline]
    pub(crate) fn slice(&self, at: u64, len: usize) -> Option<Slice> {
        let at = usize::try_from(at.checked_sub(self.start)?).ok()?;
        let is_held = at.checked_add(len).is_some_and(|end| end <= self.bytes.len());
        is_held.then(|| Slice { bytes: Arc::clone(&self.bytes), at, len })
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    /// Empties the window. Slices keep their bytes.
    pub(crate) fn forget(&mut self) {
        match Arc::get_mut(&mut self.bytes) {
            Some(bytes) => bytes.clear(),
            None => self.bytes = Arc::default(),
        }
    }

    #[cfg(test)]
    pub(crate) fn capacity(&self) -> usize {
        self.bytes.capacity()
    }
}

/// A range of a window's buffer. Clones share the buffer.
#[derive(Clone)]
pub(crate) struct Slice {
    bytes: Arc<Vec<u8>>,
    at: usize,
    len: usize,
}

impl Slice {
    /// All of `bytes` from `at` on.
    pub(crate) fn after(bytes: Vec<u8>, at: usize) -> Slice {
        let len = bytes.len() - at;
        Slice { bytes: Arc::new(bytes), at, len }
    }

    /// The address and the size of the buffer that this keeps alive.
    #[cfg(test)]
    pub(crate) fn buffer(&self) -> (usize, usize) {
        (self.bytes.as_ptr().addr(), self.bytes.capacity())
    }

    /// The bytes from `from` on, as an owned vector. Reuses the buffer if it is unshared and they
    /// fill at least half of it; otherwise copies them.
    pub(crate) fn into_vec_after(self, from: usize) -> Vec<u8> {
        let start = self.at + from.min(self.len);
        let end = self.at + self.len;
        match Arc::try_unwrap(self.bytes) {
            Ok(mut bytes) if bytes.capacity() / 2 <= end - start => {
                bytes.truncate(end);
                bytes.drain(..start);
                bytes
            }
            Ok(bytes) => bytes[start..end].to_vec(),
            Err(bytes) => bytes[start..end].to_vec(),
        }
    }
}

impl Deref for Slice {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        &self.bytes[self.at..self.at + self.len]
    }
}

impl fmt::Debug for Slice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&**self, f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::io::mem::Memory;
    use crate::io::{Access, Storage};

    const LEN: usize = 3 * WINDOW_BYTES + 1000;

    fn content() -> Vec<u8> {
        (0..LEN).map(|at| (at % 251) as u8).collect()
    }

    fn file(bytes: Vec<u8>) -> Box<dyn StorageFile> {
        let memory = Memory::default();
        memory.put("file", bytes);
        memory.open("file", Access::Read).unwrap()
    }

    fn load(window: &mut Window, file: &dyn StorageFile, at: usize, len: usize) {
        window.load(file, at as u64, len, (LEN - at) as u64).unwrap();
    }

    #[test]
    fn bytes_of_a_batch_over_the_end_are_carried_and_not_read_again() {
        let (file, content) = (file(content()), content());
        let mut window = Window::default();
        load(&mut window, &*file, 0, 64);
        assert_eq!(window.after(0).len(), WINDOW_BYTES);
        let at = WINDOW_BYTES - 10;
        load(&mut window, &*file, at, 64);
        assert_eq!(window.after(at as u64), &content[at..2 * WINDOW_BYTES]);
        load(&mut window, &*file, 2 * WINDOW_BYTES, 64);
        assert_eq!(window.after(2 * WINDOW_BYTES as u64).len(), WINDOW_BYTES);
        load(&mut window, &*file, LEN - 1500, 1500);
        assert_eq!(window.after((LEN - 1500) as u64), &content[LEN - 1500..]);
    }

    #[test]
    fn a_slice_stays_as_it_is_while_the_window_goes_on() {
        let (file, content) = (file(content()), content());
        let mut window = Window::default();
        load(&mut window, &*file, 0, 64);
        let slice = window.slice(100, 50).unwrap();
        let again = slice.clone();
        assert!(window.slice(100, WINDOW_BYTES).is_none(), "it does not hold all of it");
        load(&mut window, &*file, WINDOW_BYTES - 10, 64);
        assert_eq!(
            window.after(WINDOW_BYTES as u64 - 10)[..64],
            content[WINDOW_BYTES - 10..][..64]
        );
        window.forget();
        assert!(window.is_empty());
        assert_eq!((&slice[..], &again[..]), (&content[100..150], &content[100..150]));
    }

    #[test]
    fn memory_that_is_not_shared_is_used_again() {
        let file = file(content());
        let mut window = Window::default();
        load(&mut window, &*file, 0, 64);
        load(&mut window, &*file, WINDOW_BYTES, 64);
        let address = window.after(WINDOW_BYTES as u64).as_ptr();
        for at in [2 * WINDOW_BYTES, 0, WINDOW_BYTES] {
            assert!(window.slice(at as u64, 1).is_none(), "it is not there yet");
            let held = window.start + 5;
            assert_eq!(window.slice(held, 9).unwrap()[..], *window.after(held)[..9].to_vec());
            load(&mut window, &*file, at, 64);
            assert_eq!(window.after(at as u64).as_ptr(), address);
        }
        let kept = window.slice(WINDOW_BYTES as u64, 1).unwrap();
        load(&mut window, &*file, 0, 64);
        assert_ne!(window.after(0).as_ptr(), address);
        assert_eq!(kept.as_ptr(), address);
    }

    #[test]
    fn unshared_bytes_are_moved_and_others_are_copied() {
        for (len, from) in [(100, 8), (100, 0), (100, 100), (10_000, 8)] {
            let bytes: Vec<u8> = (0..len).map(|at| at as u8).collect();
            let address = bytes.as_ptr();
            let slice = Slice::after(bytes.clone(), 8);
            let shared = slice.clone();
            let copied = slice.into_vec_after(from);
            assert_ne!(copied.as_ptr(), address);
            let expected = bytes.get(8 + from..).unwrap_or(&[]);
            assert_eq!(copied, expected);
            assert_eq!(shared.into_vec_after(from), expected);
        }
        let large = vec![1; 1000];
        let address = large.as_ptr();
        assert_eq!(Slice::after(large.clone(), 8).into_vec_after(2), [1; 990]);
        let moved = Slice::after(large, 8).into_vec_after(2);
        assert_eq!((moved.as_ptr(), moved.len()), (address, 990));
        let small = Slice { bytes: Arc::new(vec![7; 1 << 20]), at: 5, len: 3 };
        let alone = small.into_vec_after(0);
        assert!(alone == [7; 3] && alone.capacity() < 100, "it does not keep the rest");
    }

    #[test]
    fn a_window_that_grew_for_one_batch_shrinks_again() {
        let file = file(vec![1; 20 << 20]);
        let mut window = Window::default();
        window.load(&*file, 0, 16 << 20, 20 << 20).unwrap();
        assert!(window.capacity() >= 16 << 20);
        window.load(&*file, 16 << 20, 64, 4 << 20).unwrap();
        assert_eq!(window.after(16 << 20).len(), WINDOW_BYTES);
        assert!(window.capacity() <= 4 * WINDOW_BYTES);
    }
}
