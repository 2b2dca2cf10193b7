//! The write and sync of the *minimal linked log*, which shows what io_uring itself costs.

#![allow(unsafe_code, reason = "the kernel reads a buffer after the call that submits it")]

use std::cell::RefCell;
use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;

use io_uring::squeue::Flags;
use io_uring::{IoUring, opcode, types};

thread_local! {
    static RING: RefCell<IoUring> = RefCell::new(
        IoUring::builder()
            .setup_single_issuer()
            .setup_defer_taskrun()
            .build(2)
            .expect("the minimal linked log needs Linux 6.1"),
    );
}

/// Submits one linked pair, and waits for it.
pub(in crate::loads) fn write_and_sync(file: &File, bytes: &[u8], offset: u64) -> io::Result<()> {
    let fd = types::Fd(file.as_raw_fd());
    let write = opcode::Write::new(fd, bytes.as_ptr(), bytes.len() as u32).offset(offset).build();
    let sync = opcode::Fsync::new(fd).flags(types::FsyncFlags::DATASYNC).build();
    // Either the sync completes, or a write that is short or has failed.
    let pair = [write.flags(Flags::IO_LINK | Flags::SKIP_SUCCESS), sync];
    let result = RING.with_borrow_mut(|ring| {
        // SAFETY: `bytes` and the file outlive the pair, because this waits for its completion.
        unsafe { ring.submission().push_multiple(&pair) }.expect("the ring is empty");
        loop {
            let _interrupted = ring.submit_and_wait(1);
            if let Some(completion) = ring.completion().next() {
                break completion.result();
            }
        }
    });
    match result {
        0 => Ok(()),
        1.. => Err(io::ErrorKind::WriteZero.into()),
        code => Err(io::Error::from_raw_os_error(-code)),
    }
}
