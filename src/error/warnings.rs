//! Tells a command that the library has carried on without a file that it could not read, or with
//! one that some users cannot open.
//!
//! That happens deep inside an open, a repair or a salvage, and the command must say so even if the
//! call then fails or never returns. The library decides nothing on this.
//!
//! Threading: any thread may warn, also with a lock of the log held.

use std::sync::OnceLock;

use crate::sync::plain::Mutex;
use crate::sys::PerProcess;

static PRINT: OnceLock<fn(&str)> = OnceLock::new();
/// A command reads most files several times, and must not repeat itself.
static LAST: PerProcess<Mutex<String>> = PerProcess::new();

/// Passes the warnings of this process to `print`, which must not use a log.
pub fn on_warning(print: fn(&str)) {
    PRINT.get_or_init(|| print);
}

pub(crate) fn warn(text: String) {
    print_if_new(&text);
}

/// Like [`warn`], and also emits a tracing event for the log in `dir`, because nothing else would
/// tell a service.
#[cfg(unix)]
pub(crate) fn warn_and_trace(dir: std::path::PathBuf, text: String) {
    let is_new = print_if_new(&text);
    cfg_select! {
        feature = "tracing" => {
            if is_new {
                // A subscriber may use the log, whose locks the caller may hold.
                let emit = move || tracing::warn!(log = %dir.display(), "{text}");
                crate::sys::hold::release();
                let _best_effort = std::thread::Builder::new().spawn(emit);
            }
        }
        _ => {
            let _not_traced = (is_new, dir);
        }
    }
}

fn print_if_new(text: &str) -> bool {
    let mut last = LAST.get().lock();
    let is_new = *last != text;
    if is_new {
        text.clone_into(&mut last);
        if let Some(print) = PRINT.get() {
            print(text);
        }
    }
    is_new
}
