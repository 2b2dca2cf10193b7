//! Reads around the blocks that a failing disk cannot read.
//!
//! A read fails as a whole, although the disk may have lost only one of its blocks. Through the
//! page cache, even the read of a single block fails if it shares a large folio with a bad one. So
//! a block counts as unreadable only once a read of it alone has failed past the cache.

use crate::error::{Error, Result};
use crate::io::StorageFile;

/// The unit in which a disk fails.
pub(crate) const BLOCK_BYTES: u64 = 4096;

/// What a read has got before it ended.
pub(crate) struct Readable {
    pub(crate) len: usize,
    /// The failure of the block that follows, if the read has ended at an unreadable one.
    pub(crate) error: Option<Error>,
}

/// Like [`StorageFile::read_at`], but ends before the first unreadable block.
pub(crate) fn read_readable(
    file: &dyn StorageFile,
    buf: &mut [u8],
    offset: u64,
) -> Result<Readable> {
    match file.read_at(buf, offset) {
        Err(error) if error.is_unreadable() => {}
        read => return Ok(Readable { len: read?, error: None }),
    }
    let mut len = 0;
    while len < buf.len() {
        let at = offset + len as u64;
        let end = buf.len().min(len + rest_of_block(at));
        let block = &mut buf[len..end];
        // The cache comes first, because it may still have a block that the disk has lost.
        let read = match file.read_at(block, at) {
            Err(error) if error.is_unreadable() => file.read_uncached_at(block, at),
            read => read,
        };
        match read {
            Err(error) if error.is_unreadable() => return Ok(Readable { len, error: Some(error) }),
            read => len += read?,
        }
        if len < end {
            break;
        }
    }
    Ok(Readable { len, error: None })
}

/// Like [`StorageFile::read_at`], but fails only if a block of the range itself is unreadable.
pub(crate) fn read_range(file: &dyn StorageFile, buf: &mut [u8], offset: u64) -> Result<usize> {
    match read_readable(file, buf, offset)? {
        Readable { error: Some(error), .. } => Err(error),
        Readable { len, .. } => Ok(len),
    }
}

/// Like [`StorageFile::read_at`], but an unreadable block reads as zeros, unless `on_bad` fails. It
/// gets the block's offset and its error.
pub(crate) fn read_around(
    file: &dyn StorageFile,
    buf: &mut [u8],
    offset: u64,
    mut on_bad: impl FnMut(u64, Error) -> Result<()>,
) -> Result<usize> {
    let mut done = 0;
    loop {
        let Readable { len, error } = read_readable(file, &mut buf[done..], offset + done as u64)?;
        done += len;
        let Some(error) = error else { return Ok(done) };
        let at = offset + done as u64;
        let left = usize::try_from(file.bytes()?.saturating_sub(at)).unwrap_or(usize::MAX);
        let skipped = left.min(buf.len() - done).min(rest_of_block(at));
        if skipped == 0 {
            return Ok(done);
        }
        on_bad(at - at % BLOCK_BYTES, error)?;
        buf[done..][..skipped].fill(0);
        done += skipped;
    }
}

fn rest_of_block(offset: u64) -> usize {
    (BLOCK_BYTES - offset % BLOCK_BYTES) as usize
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::io::{Access, SimDisk, Storage};

    const BLOCK: usize = BLOCK_BYTES as usize;

    #[test]
    fn a_read_loses_only_the_unreadable_blocks() {
        let content = Vec::from_iter((0..5 * BLOCK + 100).map(|at| (at % 251 + 1) as u8));
        for bad in [&[0][..], &[1, 2], &[1, 4], &[5]] {
            let disk = SimDisk::new(1);
            let file = disk.open("file", Access::Create).unwrap();
            file.write_at(&content, 0).unwrap();
            let mut expected = content.clone();
            for &block in bad {
                disk.make_unreadable("file", block * BLOCK_BYTES);
                expected.chunks_mut(BLOCK).nth(block as usize).unwrap().fill(0);
            }
            let mut buf = vec![7; 8 * BLOCK];
            let first = read_readable(&*file, &mut buf, 10).unwrap();
            assert_eq!(first.len, (bad[0] as usize * BLOCK).saturating_sub(10));
            assert!(first.error.unwrap().is_unreadable());

            let mut found = Vec::new();
            let note = |offset, _| {
                found.push(offset / BLOCK_BYTES);
                Ok(())
            };
            let len = read_around(&*file, &mut buf, 10, note).unwrap();
            assert!(buf[..len] == expected[10..], "{bad:?}");
            assert_eq!(found, bad);
        }
    }
}
