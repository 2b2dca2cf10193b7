//! Limits on nesting, and a stack that is large enough for them.

use std::panic::resume_unwind;
use std::path::Path;
use std::thread;

use crate::{Error, Result};

/// The stack for a state that may be deep. Only the part in use takes memory.
pub(crate) const STACK_BYTES: usize = 64 << 20;

/// How deeply a value may nest.
#[derive(Clone, Copy, Default)]
pub(crate) struct Depth {
    /// The levels of structs and collections, which the decoder counts.
    pub(super) collections: usize,
    /// Whether a variant with content is such a level too.
    pub(super) counts_variants: bool,
    /// The levels of any kind, including options and newtypes, which the encoder counts.
    pub(super) levels: usize,
    /// The options and newtypes around one token, which the decoder counts. They have no bytes of
    /// their own, so nothing else ends the recursion of `struct Chain(Option<Box<Chain>>)`.
    pub(super) wrappers: usize,
}

impl Depth {
    /// A command is encoded and decoded on its caller's stack.
    pub(crate) const COMMAND: Depth =
        Depth { collections: 128, counts_variants: true, levels: 640, wrappers: 640 };
    /// A state must be able to hold a command.
    pub(crate) const STATE: Depth =
        Depth { collections: 256, counts_variants: false, levels: 8192, wrappers: 8192 };
    /// A state that is no deeper than a command needs no large stack either.
    pub(crate) const SHALLOW: Depth = Depth { levels: Depth::STATE.levels, ..Depth::COMMAND };
}

/// An address in the caller's stack frame.
#[inline(always)]
pub(super) fn stack_address() -> usize {
    let local = 0_u8;
    (&raw const local).addr()
}

/// Runs `work` for the log in `dir`, on a stack of [`STACK_BYTES`] if the state may be deep.
/// Otherwise it stays on this thread, whose runtime or other context the user's code may need.
pub(crate) fn with_stack<T: Send>(
    may_be_deep: bool,
    dir: &Path,
    work: impl FnOnce() -> Result<T> + Send,
) -> Result<T> {
    if !may_be_deep {
        return work();
    }
    thread::scope(|scope| {
        let thread = thread::Builder::new().name("ringwal-state".to_owned());
        let thread = thread.stack_size(STACK_BYTES).spawn_scoped(scope, work);
        let thread = thread.map_err(|error| Error::io("start a thread for", dir, error))?;
        thread.join().unwrap_or_else(|panic| resume_unwind(panic))
    })
}
