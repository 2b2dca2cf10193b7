//! Tells a command that the library has carried on without a file that it could not read.
//!
//! That happens deep inside an open, a repair or a salvage, and the command must say so even if the
//! call then fails or never returns. The library decides nothing on this.
//!
//! Threading: any thread may warn, also with a lock of the log held.

use std::sync::{Mutex, OnceLock, PoisonError};

static PRINT: OnceLock<fn(&str)> = OnceLock::new();
/// A command reads most files several times, and must not repeat itself.
static LAST: Mutex<String> = Mutex::new(String::new());

/// Passes the warnings of this process to `print`, which must not use a log.
pub fn on_warning(print: fn(&str)) {
    PRINT.get_or_init(|| print);
}

pub(crate) fn warn(text: String) {
    let Some(print) = PRINT.get() else { return };
    let mut last = LAST.lock().unwrap_or_else(PoisonError::into_inner);
    if *last != text {
        print(&text);
        *last = text;
    }
}
