//! Aligned buffers for direct I/O. This module contains `unsafe` code.
//!
//! Direct I/O needs memory aligned to the device's block size, which no safe allocation in the
//! standard library guarantees. [`AlignedBuf`] is such a fixed-size allocation, and [`BufPool`]
//! reuses a bounded number of them.
//!
//! Large batches use huge pages. A direct write passes the drive a scatter-gather list: 192 entries
//! for 768 KiB in 4 KiB pages, but one in a huge page. On a virtual disk that cuts the write
//! latency to a third, and the latency of the write and sync to 0.7.
//!
//! Invariants:
//! 1. An [`Allocation`] comes from the global allocator with exactly its `layout`, or is a mapping
//!    of that size. It is freed the same way, once, after its last buffer is dropped.
//! 2. The buffers of an allocation do not overlap.
//! 3. All of its bytes are initialized.
//!
//! Threading: a buffer has one owner and may move between threads. It does not track I/O in flight,
//! so code that passes its address to the kernel must keep it until the kernel is done. The queues
//! in [`crate::io`] take the buffer and return it with the result.

#![allow(unsafe_code)]

use std::alloc::{Layout, alloc_zeroed, dealloc, handle_alloc_error};
use std::fmt;
use std::ops::{Deref, DerefMut};
use std::ptr::NonNull;
use std::sync::Arc;

/// The alignment of every buffer in bytes. It covers the logical block of every common device.
pub const BUF_ALIGN: usize = 4096;

/// The size of a huge page on x86-64, and on ARM with 4 KiB pages.
const HUGE_BYTES: usize = 2 << 20;

/// The smallest pooled buffer that gets a mapping of its own.
const MAPPED_BYTES_MIN: usize = 128 << 10;

/// From this size on, an oversized buffer uses huge pages. A smaller one would waste too much of
/// its last page.
const OVERSIZED_HUGE_BYTES_MIN: usize = 4 * HUGE_BYTES;

const CACHE_LINE_BYTES: usize = 64;
const PREFETCH_BYTES_MAX: usize = 1024;

const _: () = assert!(BUF_ALIGN.is_power_of_two() && HUGE_BYTES.is_multiple_of(BUF_ALIGN));

/// The memory of one or more buffers.
struct Allocation {
    start: NonNull<u8>,
    layout: Layout,
    /// The start and length of the usable, aligned range.
    aligned: NonNull<u8>,
    size: usize,
    align: usize,
    is_mapped: bool,
}

impl Allocation {
    /// Allocates zeroed memory aligned to `align`. A mapping aligned to [`HUGE_BYTES`] uses huge
    /// pages if the system has them.
    ///
    /// The alignment is done here because the standard library would write the zeros of an aligned
    /// allocation. Without that, pages are committed only when touched, so a log with small batches
    /// uses 0.2 MiB instead of 1.2 MiB.
    fn zeroed(bytes: usize, align: usize, prefers_mapping: bool) -> Allocation {
        let size = bytes.max(1).next_multiple_of(align);
        let layout = Layout::from_size_align(size + align, 1).expect("a size below isize::MAX");
        let is_mapped = prefers_mapping && cfg!(target_os = "linux");
        let start = match is_mapped {
            #[cfg(target_os = "linux")]
            true => map(layout.size(), align == HUGE_BYTES),
            // SAFETY: `layout` has a size of more than `align`, so it is not zero.
            _ => NonNull::new(unsafe { alloc_zeroed(layout) }),
        };
        let Some(start) = start else { handle_alloc_error(layout) };
        // SAFETY: the next multiple of `align` is at most that far away, and `size` bytes follow.
        let aligned = unsafe { start.add(start.align_offset(align)) };
        Allocation { start, layout, aligned, size, align, is_mapped }
    }
}

/// Maps anonymous zeroed memory. Huge pages need a mapping, because reused heap memory keeps its
/// small pages.
#[cfg(target_os = "linux")]
fn map(bytes: usize, is_huge: bool) -> Option<NonNull<u8>> {
    let access = libc::PROT_READ | libc::PROT_WRITE;
    let kind = libc::MAP_PRIVATE | libc::MAP_ANONYMOUS;
    // SAFETY: a new mapping at an address of the system's choice touches no other memory.
    let start = unsafe { libc::mmap(std::ptr::null_mut(), bytes, access, kind, -1, 0) };
    if start == libc::MAP_FAILED {
        return None;
    }
    if is_huge {
        // SAFETY: this is that mapping, and the advice changes no content. If it is refused, the
        // mapping uses small pages.
        unsafe { libc::madvise(start, bytes, libc::MADV_HUGEPAGE) };
    }
    NonNull::new(start.cast())
}

/// Frees `items` and returns its whole pages to the system. The allocator alone would keep them
/// resident if they lie between live allocations.
pub(crate) fn free_pages<T: Copy>(items: Vec<T>) {
    #[cfg(all(target_os = "linux", not(miri)))]
    let items = {
        let mut items = items;
        let bytes = items.as_mut_ptr().cast::<u8>();
        let page = crate::sys::page_bytes() as usize;
        let skipped = bytes.align_offset(page);
        let len = (items.capacity() * size_of::<T>()).saturating_sub(skipped) / page * page;
        if len > 0 {
            let start = bytes.wrapping_add(skipped);
            // SAFETY: these whole pages lie within the vector's allocation, which this function
            // owns and never reads again. The items have no destructor that could.
            unsafe { libc::madvise(start.cast(), len, libc::MADV_DONTNEED) };
        }
        items
    };
    drop(items);
}

// SAFETY: the allocation itself reads and writes no byte; its buffers do, each its own.
unsafe impl Send for Allocation {}
// SAFETY: as above.
unsafe impl Sync for Allocation {}

impl Drop for Allocation {
    fn drop(&mut self) {
        let start = self.start.as_ptr();
        let layout = self.layout;
        match self.is_mapped {
            #[cfg(target_os = "linux")]
            // SAFETY: this is a mapping of that size, and its last buffer is gone (invariant 1).
            true => _ = unsafe { libc::munmap(start.cast(), layout.size()) },
            // SAFETY: as above.
            _ => unsafe { dealloc(start, layout) },
        }
    }
}

/// A zeroed, fixed-size allocation that starts at a multiple of [`BUF_ALIGN`].
pub struct AlignedBuf {
    ptr: NonNull<u8>,
    len: usize,
    allocation: Arc<Allocation>,
}

// SAFETY: the buffer owns its bytes exclusively, as `Box<[u8]>` does: invariant 2.
unsafe impl Send for AlignedBuf {}
// SAFETY: shared access only reads plain bytes.
unsafe impl Sync for AlignedBuf {}

impl AlignedBuf {
    /// A buffer of `bytes` zero bytes, rounded up to a multiple of [`BUF_ALIGN`] other than zero.
    ///
    /// # Panics
    ///
    /// If `bytes` exceeds `isize::MAX`. Aborts, as all allocations do, when memory is exhausted.
    pub fn zeroed(bytes: usize) -> AlignedBuf {
        AlignedBuf::whole(Allocation::zeroed(bytes, BUF_ALIGN, false))
    }

    /// Like [`zeroed`](Self::zeroed), with a start and a length that are multiples of `align`.
    #[cfg(target_os = "linux")]
    pub(crate) fn aligned_to(bytes: usize, align: usize) -> AlignedBuf {
        assert!(align.is_power_of_two() && align >= BUF_ALIGN, "an alignment of {align} bytes");
        AlignedBuf::whole(Allocation::zeroed(bytes, align, false))
    }

    /// Like [`zeroed`](Self::zeroed), but on Linux a large buffer returns to the system when it is
    /// dropped. The heap would keep it resident.
    pub(crate) fn mapped(bytes: usize) -> AlignedBuf {
        AlignedBuf::whole(Allocation::zeroed(bytes, BUF_ALIGN, bytes >= MAPPED_BYTES_MIN))
    }

    /// Like [`zeroed`](Self::zeroed), in huge pages if the system has them. `bytes` is rounded up
    /// to a multiple of 2 MiB.
    ///
    /// # Panics
    ///
    /// As [`zeroed`](Self::zeroed).
    pub fn zeroed_huge(bytes: usize) -> AlignedBuf {
        AlignedBuf::whole(Allocation::zeroed(bytes, HUGE_BYTES, true))
    }

    fn whole(allocation: Allocation) -> AlignedBuf {
        let allocation = Arc::new(allocation);
        AlignedBuf { ptr: allocation.aligned, len: allocation.size, allocation }
    }

    /// Allocates enough huge pages for one buffer of `bytes`, a multiple of [`BUF_ALIGN`], and
    /// splits them into as many such buffers as fit.
    pub(crate) fn in_huge_pages(bytes: usize) -> Vec<AlignedBuf> {
        assert!(bytes.is_multiple_of(BUF_ALIGN), "each buffer starts at an aligned address");
        let AlignedBuf { allocation, .. } = AlignedBuf::zeroed_huge(bytes);
        let buffers = (0..allocation.size / bytes).map(|index| AlignedBuf {
            // SAFETY: `index + 1` times `bytes` is at most the size of the allocation.
            ptr: unsafe { allocation.aligned.add(index * bytes) },
            len: bytes,
            allocation: Arc::clone(&allocation),
        });
        buffers.collect()
    }

    fn is_huge(&self) -> bool {
        self.allocation.align == HUGE_BYTES
    }
}

impl Deref for AlignedBuf {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        // SAFETY: the bytes are initialized (invariant 3), and the borrow keeps writers out.
        unsafe { std::slice::from_raw_parts(self.ptr.as_ptr(), self.len) }
    }
}

impl DerefMut for AlignedBuf {
    fn deref_mut(&mut self) -> &mut [u8] {
        // SAFETY: the bytes are initialized and belong to no other buffer (invariants 2 and 3). The
        // exclusive borrow of `self` keeps everyone else out.
        unsafe { std::slice::from_raw_parts_mut(self.ptr.as_ptr(), self.len) }
    }
}

impl fmt::Debug for AlignedBuf {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AlignedBuf").field("len", &self.len()).finish_non_exhaustive()
    }
}

/// Prefetches `address` for writing. The address need not be valid.
///
/// Taking or releasing a lock waits for all earlier stores. Without prefetching, an append that
/// writes to several vectors would take their cache misses one after another, under its locks.
#[inline(always)]
pub(crate) fn prefetch<T>(address: *const T) {
    // Unless the build enables `prfchw`, the intrinsic prefetches only for reading, and a line that
    // another CPU owns would be transferred twice.
    #[cfg(all(target_arch = "x86_64", not(miri)))]
    // SAFETY: a prefetch is a hint: it accesses nothing and never faults. CPUs without this
    // instruction treat it as a NOP.
    unsafe {
        std::arch::asm!(
            "prefetchw [{}]",
            in(reg) address,
            options(nostack, preserves_flags, readonly),
        );
    }
    let _elsewhere = address;
}

/// Prefetches the memory that the next pushes to `items` will write.
#[inline(always)]
pub(crate) fn prefetch_after<T>(items: &[T]) {
    for line in [2, 3] {
        prefetch(items.as_ptr_range().end.wrapping_byte_add(line * CACHE_LINE_BYTES));
    }
}

/// Prefetches the space that another record of `bytes` would take at the start of `free`. The cache
/// misses then overlap with that record's checksum, instead of stalling its copy under the lock.
#[inline(always)]
pub(crate) fn prefetch_for(free: &[u8], bytes: usize) {
    for line in 2..4 + bytes.min(PREFETCH_BYTES_MAX) / CACHE_LINE_BYTES {
        prefetch(free.as_ptr().wrapping_add(line * CACHE_LINE_BYTES));
    }
}

/// A buffer for one large batch. It is allocated in a second step, outside the pool's lock.
#[derive(Debug)]
pub(crate) struct PlannedBuf {
    reused: Option<AlignedBuf>,
    allocation_bytes: usize,
    len: usize,
}

impl PlannedBuf {
    pub(crate) fn allocate(self) -> AlignedBuf {
        let mut buf = self.reused.unwrap_or_else(|| match self.allocation_bytes {
            bytes @ OVERSIZED_HUGE_BYTES_MIN.. => AlignedBuf::zeroed_huge(bytes),
            bytes => AlignedBuf::mapped(bytes),
        });
        // The buffer is alone in its allocation, which has at least `len` bytes (invariant 2).
        buf.len = self.len;
        buf
    }
}

/// A bounded pool of buffers.
///
/// Its owner asks for capacity before it takes a buffer. If no buffer is in use, there is capacity
/// for one of any size, so that a record larger than the limit can be written. Returned buffers of
/// at least the standard size are reused until [`take_unused`](Self::take_unused).
#[derive(Debug)]
pub(crate) struct BufPool {
    /// Buffer sizes are multiples of this.
    unit: usize,
    standard_bytes: usize,
    limit_bytes: usize,
    lent_bytes: usize,
    /// This many of the bytes in use do not count against the limit. They are the next to return.
    pub(crate) extra_bytes: usize,
    free: Vec<AlignedBuf>,
    /// Unused buffers above the standard size, oldest first; at most `limit_bytes` in total.
    oversized: Vec<AlignedBuf>,
    /// Returned buffers that the pool does not keep. The owner frees them outside its lock.
    pub(crate) evicted: Vec<AlignedBuf>,
    /// The bytes that were lent at the last [`take_unused`](Self::take_unused) and have not come
    /// back. They are freed on return.
    stale_bytes: usize,
}

impl BufPool {
    /// Sizes are rounded up to `unit`, a power of two, to allow for padding. One buffer is
    /// allocated in advance for the first append.
    pub(crate) fn new(standard_bytes: usize, limit_bytes: usize, unit: usize) -> BufPool {
        let unit = unit.max(BUF_ALIGN);
        let standard_bytes = standard_bytes.next_multiple_of(unit);
        let free = vec![AlignedBuf::mapped(standard_bytes)];
        let oversized = Vec::new();
        BufPool {
            unit,
            standard_bytes,
            limit_bytes,
            lent_bytes: 0,
            extra_bytes: 0,
            free,
            oversized,
            evicted: Vec::new(),
            stale_bytes: 0,
        }
    }

    /// Takes a buffer of at least `bytes`, with arbitrary content. It has the standard size if that
    /// leaves `reserved` bytes of the limit for permits, and otherwise the minimum size. If
    /// `large`, a standard buffer uses huge pages.
    pub(crate) fn take(&mut self, bytes: usize, reserved: usize, large: bool) -> AlignedBuf {
        let size = if self.has_capacity(bytes, reserved) {
            self.standard_size(bytes)
        } else {
            self.min_size(bytes)
        };
        self.lent_bytes += size;
        if size > self.standard_bytes {
            return self.plan_oversized(size).allocate();
        }
        let is_standard = size == self.standard_bytes;
        // Use huge pages only if buffers fill them exactly, so that no memory is wasted.
        let is_whole = HUGE_BYTES.is_multiple_of(size) || size.is_multiple_of(HUGE_BYTES);
        if is_standard && large && is_whole && !self.free.last().is_some_and(|it| it.is_huge()) {
            self.free.retain(AlignedBuf::is_huge);
            if self.free.is_empty() {
                self.free = AlignedBuf::in_huge_pages(size);
            }
        }
        let free = if is_standard { self.free.pop() } else { None };
        free.unwrap_or_else(|| AlignedBuf::mapped(size))
    }

    /// Plans a buffer for `bytes`, which does not count as lent yet. Allocations are rounded up to
    /// a power of two, so that records of similar size reuse them and avoid the page faults of a
    /// new mapping.
    pub(crate) fn plan_oversized(&mut self, bytes: usize) -> PlannedBuf {
        let len = self.min_size(bytes);
        let rounded = len.next_power_of_two().min(self.limit_bytes.next_multiple_of(self.unit));
        let allocation_bytes = match rounded.max(len) {
            bytes @ OVERSIZED_HUGE_BYTES_MIN.. => bytes.next_multiple_of(HUGE_BYTES),
            bytes => bytes,
        };
        let at = self.oversized.iter().rposition(|buf| buf.allocation.size == allocation_bytes);
        PlannedBuf { reused: at.map(|at| self.oversized.remove(at)), allocation_bytes, len }
    }

    fn standard_size(&self, bytes: usize) -> usize {
        self.min_size(bytes).max(self.standard_bytes)
    }

    /// Whether a standard buffer for `bytes` fits, in addition to `reserved` bytes.
    pub(crate) fn has_capacity(&self, bytes: usize, reserved: usize) -> bool {
        self.has_min_capacity(self.standard_size(bytes), reserved)
    }

    /// The size of the smallest buffer for `bytes`.
    pub(crate) fn min_size(&self, bytes: usize) -> usize {
        bytes.next_multiple_of(self.unit)
    }

    /// Whether the smallest buffer for `bytes` fits, in addition to `reserved` bytes.
    pub(crate) fn has_min_capacity(&self, bytes: usize, reserved: usize) -> bool {
        let used = (self.lent_bytes + reserved).saturating_sub(self.extra_bytes);
        used == 0 || used + self.min_size(bytes) <= self.limit_bytes
    }

    pub(crate) fn give_back(&mut self, buf: AlignedBuf) {
        self.lent_bytes -= buf.len();
        self.extra_bytes = self.extra_bytes.saturating_sub(buf.len());
        if self.stale_bytes > 0 {
            self.stale_bytes = self.stale_bytes.saturating_sub(buf.len());
            self.evicted.push(buf);
        } else if buf.len() == self.standard_bytes {
            self.free.push(buf);
        } else if buf.len() > self.standard_bytes {
            self.oversized.push(buf);
            let mut bytes: usize = self.oversized.iter().map(|buf| buf.allocation.size).sum();
            while bytes > self.limit_bytes {
                bytes -= self.oversized[0].allocation.size;
                self.evicted.push(self.oversized.remove(0));
            }
        } else {
            self.evicted.push(buf);
        }
    }

    /// Counts a buffer from [`plan_oversized`](Self::plan_oversized) as lent.
    pub(crate) fn adopt(&mut self, buf: AlignedBuf) -> AlignedBuf {
        self.lent_bytes += buf.len();
        buf
    }

    /// Takes back `buf` and counts the smaller `copy` as lent instead.
    pub(crate) fn exchange(&mut self, buf: AlignedBuf, copy: &AlignedBuf) {
        self.give_back(buf);
        self.lent_bytes += copy.len();
    }

    /// Writes off lent buffers that will never come back, so that only `bytes` remain lent.
    pub(crate) fn write_off_all_but(&mut self, bytes: usize) {
        self.lent_bytes = bytes;
    }

    /// Empties the pool. Buffers that are lent now are freed when they come back.
    pub(crate) fn take_unused(&mut self) -> Vec<AlignedBuf> {
        self.stale_bytes = self.lent_bytes;
        let mut unused = std::mem::take(&mut self.free);
        unused.append(&mut self.oversized);
        unused.append(&mut self.evicted);
        unused
    }

    /// The bytes in use.
    pub(crate) fn lent_bytes(&self) -> usize {
        self.lent_bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_buffer_is_aligned_zeroed_and_rounded_up() {
        for bytes in [0, 1, 4096, 4097, 1 << 20] {
            let buf = AlignedBuf::zeroed(bytes);
            assert_eq!(buf.as_ptr() as usize % BUF_ALIGN, 0);
            assert!(buf.len() >= bytes.max(1) && buf.len().is_multiple_of(BUF_ALIGN));
            assert!(buf.iter().all(|&byte| byte == 0));
        }
    }

    #[test]
    fn the_pool_lends_up_to_its_limit_and_reuses_what_comes_back() {
        let mut pool = BufPool::new(4096, 8192, 512);
        let first = pool.take(10, 0, false);
        let first_address = first.as_ptr();
        let _second = pool.take(10, 0, false);
        assert!(!pool.has_min_capacity(10, 0));
        pool.give_back(first);
        assert_eq!(pool.take(10, 0, false).as_ptr(), first_address);
    }

    #[test]
    fn large_batches_get_buffers_that_share_huge_pages_and_not_a_byte() {
        let mut pool = BufPool::new(1 << 20, 8 << 20, 4096);
        let usual = pool.take(10, 0, false);
        assert!(!usual.is_huge());
        pool.give_back(usual);
        let mut buffers: Vec<_> = (0..3).map(|_| pool.take(10, 0, true)).collect();
        assert_eq!(pool.free.len(), 1, "two lie in one page");
        for (mark, buf) in (1..).zip(&mut buffers) {
            assert!(buf.is_huge() && buf.len() == 1 << 20);
            assert!(buf.iter().all(|&byte| byte == 0));
            buf.fill(mark);
        }
        assert!((1..).zip(&buffers).all(|(mark, buf)| buf.iter().all(|&byte| byte == mark)));
        buffers.drain(..).for_each(|buf| pool.give_back(buf));
        assert!(pool.take(10, 0, false).is_huge(), "they are used again");
    }

    #[test]
    #[cfg(all(target_os = "linux", not(miri)))]
    fn huge_pages_never_reuse_heap_memory() {
        for _ in 0..2 {
            drop(std::hint::black_box(vec![1_u8; 4 * HUGE_BYTES]));
        }
        let mut buf = AlignedBuf::zeroed_huge(1);
        let mut resident = [0_u8; HUGE_BYTES / BUF_ALIGN];
        // SAFETY: the buffer begins at a page, and no page is smaller than `BUF_ALIGN`: so there is
        // a byte for each.
        let told =
            unsafe { libc::mincore(buf.as_mut_ptr().cast(), buf.len(), resident.as_mut_ptr()) };
        assert_eq!((told, resident.iter().filter(|&page| page & 1 == 1).count()), (0, 0));
    }

    #[test]
    fn oversized_buffers_are_reused_within_the_limit_until_the_pool_is_emptied() {
        let mut pool = BufPool::new(4096, 1 << 20, 4096);
        let first = pool.take(300_000, 0, false);
        let address = first.as_ptr();
        pool.give_back(first);
        let second = pool.take(500_000, 0, false);
        assert_eq!((second.as_ptr(), second.len()), (address, 503_808));
        pool.give_back(second);
        let above_the_limit = pool.take(2 << 20, 0, false);
        pool.give_back(above_the_limit);
        assert!(pool.oversized.is_empty());
        assert_eq!(std::mem::take(&mut pool.evicted).len(), 2);
        let lent = pool.take(300_000, 0, false);
        assert_eq!(pool.take_unused().len(), 1);
        pool.give_back(lent);
        assert!(pool.oversized.is_empty() && pool.evicted.len() == 1);
    }

    #[test]
    fn buffers_that_would_waste_huge_pages_get_none() {
        let mut pool = BufPool::new((1 << 20) + 4096, 8 << 20, 4096);
        assert!(!pool.take(10, 0, true).is_huge());
        let mut pool = BufPool::new(4 << 20, 8 << 20, 4096);
        let buf = pool.take(10, 0, true);
        assert_eq!((buf.is_huge(), buf.len()), (true, 4 << 20));
    }

    #[test]
    fn buffers_fit_the_padding_of_a_large_unit() {
        let mut pool = BufPool::new(5000, 1 << 20, 64 << 10);
        for bytes in [1, 5000, 70_000] {
            let buf = pool.take(bytes, 0, false);
            assert_eq!(buf.len(), bytes.next_multiple_of(64 << 10));
            pool.give_back(buf);
        }
    }

    #[test]
    fn one_buffer_larger_than_the_limit_is_granted_when_nothing_else_is_lent() {
        let mut pool = BufPool::new(4096, 8192, 512);
        let small = pool.take(10, 0, false);
        assert!(!pool.has_min_capacity(100_000, 0));
        pool.give_back(small);
        assert!(pool.has_capacity(100_000, 0));
        let large = pool.take(100_000, 0, false);
        assert!(large.len() >= 100_000);
        pool.give_back(large);
        assert_eq!(pool.lent_bytes(), 0);
    }
}
