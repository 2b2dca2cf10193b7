//! Reads the bytes that are on the disk, whatever the page cache has. Linux only.
//!
//! An accepted `O_DIRECT` proves nothing. ext4 with `data=journal` or fscrypt, and compressed files
//! of btrfs and f2fs, silently serve such a read from the cache. btrfs does the same with any read
//! that is misaligned, or whose buffer is not in memory.
//!
//! 1. Reads are aligned as the file system asks, or else to its blocks and to pages.
//! 2. Unless `statx` confirms direct I/O for the file, the range is evicted first. The manual says
//!    [where neither is sure](crate::manual::file_systems#caches).
//! 3. A pass over a whole log would empty the cache of a running service in that way, because btrfs
//!    confirms nothing. So it evicts only once the device has delivered less than a read returned.
//!    The reads then go through the cache, and fill it again. Zeros that come from the device can
//!    make up for data that does not, so a file that is known to lack direct I/O is evicted at
//!    once.
//! 4. A read of any size needs memory for one piece.
//!
//! Threading: any thread. Nothing is kept between two calls, so the file may be a live segment.

use std::fs::File;
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};

use crate::io::dir::fs::read_at;
use crate::io::{AlignedBuf, BUF_ALIGN};
use crate::sys;

const PIECE_BYTES: usize = 1 << 20;

/// A larger block size is only a preferred size of transfers.
const BLOCK_BYTES_MAX: u64 = 64 << 10;

/// Reads `file` from the disk. `direct` is the same file with `O_DIRECT`, unless that was refused.
/// `evict` removes the range from the cache, and `keeps_cache` selects invariant 3. The count is
/// short only at the end of the file.
pub(super) fn read_uncached(
    file: &File,
    direct: Option<&File>,
    evict: impl Fn(),
    keeps_cache: bool,
    buf: &mut [u8],
    offset: u64,
) -> io::Result<usize> {
    if let Some(direct) = direct {
        let DirectReads { unit, is_direct } = DirectReads::of(direct)?;
        if is_direct != Some(true) {
            // The file system may serve the read through the cache, as btrfs does for compressed
            // data. A bad block that it reads ahead would then fail this read too.
            sys::stop_read_ahead(direct);
            if keeps_cache && is_direct.is_none() {
                match read_from_device(direct, unit, buf, offset) {
                    Ok(Some(len)) => return Ok(len),
                    Err(error) if error.raw_os_error() != Some(libc::EINVAL) => return Err(error),
                    Ok(None) | Err(_) => {}
                }
            }
            evict();
        }
        match read_in_pieces(direct, unit, buf, offset) {
            Err(error) if error.raw_os_error() == Some(libc::EINVAL) => {}
            read => return read,
        }
    }
    evict();
    read_at(file, buf, offset)
}

/// The count of a direct read, if the device has delivered at least as much meanwhile.
fn read_from_device(
    direct: &File,
    unit: usize,
    buf: &mut [u8],
    offset: u64,
) -> io::Result<Option<usize>> {
    let before = sys::device_bytes_read();
    let len = read_in_pieces(direct, unit, buf, offset)?;
    // Holes and preallocated blocks read as zeros without the device.
    let stored = buf[..len].chunks(BUF_ALIGN).filter(|block| block.iter().any(|&byte| byte != 0));
    let stored_bytes: usize = stored.map(<[u8]>::len).sum();
    Ok((sys::device_bytes_read() >= before + stored_bytes as u64).then_some(len))
}

/// What the file system says about the direct reads of a file.
pub(super) struct DirectReads {
    /// The alignment of offsets, lengths and memory. It is at least a page, so that no other data
    /// shares a page with a buffer. After a `fork`, a write to such data would move the process to
    /// a copy of the page, while the device fills the original.
    pub(super) unit: usize,
    /// Whether they bypass the cache, if it says so.
    is_direct: Option<bool>,
}

impl DirectReads {
    pub(super) fn of(direct: &File) -> io::Result<DirectReads> {
        let stated = sys::direct_alignment(direct);
        let confirmed = stated.filter(|it| it.offset > 0 && it.mem > 0);
        let needed = match confirmed {
            Some(known) => u64::from(known.offset.max(known.mem)),
            None => direct.metadata()?.blksize().min(BLOCK_BYTES_MAX),
        };
        let unit = BUF_ALIGN.max(needed.max(sys::page_bytes()) as usize).next_power_of_two();
        Ok(DirectReads { unit, is_direct: stated.is_some().then_some(confirmed.is_some()) })
    }
}

fn read_in_pieces(direct: &File, unit: usize, buf: &mut [u8], offset: u64) -> io::Result<usize> {
    let mut skipped = (offset % unit as u64) as usize;
    let mut at = offset - skipped as u64;
    let mut blocks = AlignedBuf::aligned_to(skipped + buf.len().min(PIECE_BYTES), unit);
    let mut done = 0;
    while done < buf.len() {
        let len = (skipped + buf.len() - done).next_multiple_of(unit).min(blocks.len());
        let read = read_blocks(direct, &mut blocks[..len], at)?;
        let found = read.saturating_sub(skipped).min(buf.len() - done);
        buf[done..][..found].copy_from_slice(&blocks[skipped..][..found]);
        done += found;
        // Only the end of the file makes a read end inside a block.
        if read == 0 || !read.is_multiple_of(BUF_ALIGN) {
            break;
        }
        at += read as u64;
        skipped = skipped.saturating_sub(read);
    }
    Ok(done)
}

/// One aligned direct read, which may be short.
pub(super) fn read_blocks(direct: &File, blocks: &mut [u8], offset: u64) -> io::Result<usize> {
    // btrfs takes no page fault during a direct read, and reads from the cache instead. A buffer
    // that is reused needs this too, because a `fork` write-protects its pages.
    for page in blocks.chunks_mut(BUF_ALIGN) {
        // The compiler could drop the store of a zero to memory that it knows to be zeroed.
        page[0] = 1;
    }
    loop {
        match direct.read_at(blocks, offset) {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            read => return read,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::io::{Access, StdStorage, Storage};

    #[test]
    fn any_range_is_read_exactly_with_any_alignment() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        for end in [2 * PIECE_BYTES + 70_001, 2 * PIECE_BYTES + BUF_ALIGN] {
            let content: Vec<u8> = (0..end).map(|at| (at % 251) as u8).collect();
            std::fs::write(&path, &content).unwrap();
            let plain = sys::open_file(File::options().read(true), &path).unwrap();
            let file = StdStorage::new(dir.path()).open("file", Access::Read).unwrap();
            for at in [0, 1, 4096, 65_535, end - 1, end, end + 5000] {
                for len in [0, 1, 4096, PIECE_BYTES + 1, 3 * PIECE_BYTES] {
                    let check = |read: &dyn Fn(&mut [u8]) -> usize| {
                        let mut buf = vec![0; len];
                        let found = read(&mut buf);
                        let expected = &content[at.min(end)..(at + len).min(end)];
                        assert!(buf[..found] == *expected, "{len} bytes at {at} of {end}");
                    };
                    check(&|buf| file.read_uncached_at(buf, at as u64).unwrap());
                    check(&|buf| {
                        read_uncached(&plain, None, || (), false, buf, at as u64).unwrap()
                    });
                    check(&|buf| read_in_pieces(&plain, 64 << 10, buf, at as u64).unwrap());
                }
            }
        }
    }
}
