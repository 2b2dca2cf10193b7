//! The codec's error, and panics in the user's code.

use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};

use serde::de::{Expected, Unexpected};

use crate::machine::codec::tripwire;
use crate::{Error, MachineError, Seq};

/// The longest message that is kept. Serde may quote a whole value.
const MESSAGE_BYTES_MAX: usize = 1024;

/// Why a value was not written or read. It is boxed because every call of serde returns one.
#[derive(Clone, Debug)]
pub(crate) struct Fault(Box<Cause>);

#[derive(Clone, Debug)]
enum Cause {
    Value { reason: String, offset: Option<u64> },
    Log(Error),
}

impl Fault {
    #[cold]
    pub(crate) fn new(reason: impl ToString) -> Fault {
        Fault(Box::new(Cause::Value { reason: shortened(reason), offset: None }))
    }

    /// Whether the log has failed, which says nothing about the value.
    pub(crate) fn is_of_log(&self) -> bool {
        matches!(*self.0, Cause::Log(_))
    }

    /// Records where the innermost value that has failed begins.
    #[cold]
    pub(super) fn within(mut self, start: u64) -> Fault {
        if let Cause::Value { offset, .. } = &mut *self.0 {
            offset.get_or_insert(start);
        }
        self
    }

    pub(super) fn offset(&self) -> Option<u64> {
        match *self.0 {
            Cause::Value { offset, .. } => offset,
            Cause::Log(_) => None,
        }
    }

    pub(super) fn at(self, path: &str) -> Fault {
        if self.is_of_log() { self } else { Fault::new(format!("{self} at {path}")) }
    }

    /// The error for a value that was about to be stored.
    pub(crate) fn refused(self) -> Error {
        match *self.0 {
            Cause::Value { reason, .. } => MachineError::Encode { reason }.into(),
            Cause::Log(error) => error,
        }
    }

    /// The error for a value that is stored from record `seq` on.
    pub(crate) fn in_record(self, seq: Seq) -> Error {
        match *self.0 {
            Cause::Value { reason, .. } => MachineError::Decode { seq, reason }.into(),
            Cause::Log(error) => error,
        }
    }
}

impl From<Error> for Fault {
    fn from(error: Error) -> Fault {
        Fault(Box::new(Cause::Log(error)))
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &*self.0 {
            Cause::Value { reason, .. } => reason.fmt(f),
            Cause::Log(error) => error.fmt(f),
        }
    }
}

impl std::error::Error for Fault {}

impl serde::ser::Error for Fault {
    fn custom<T: fmt::Display>(reason: T) -> Fault {
        Fault::new(reason)
    }
}

impl serde::de::Error for Fault {
    fn custom<T: fmt::Display>(reason: T) -> Fault {
        Fault::new(reason)
    }

    fn invalid_type(found: Unexpected<'_>, expected: &dyn Expected) -> Fault {
        tripwire::notice(found);
        Fault::new(format_args!("invalid type: {found}, expected {expected}"))
    }
}

/// Runs the user's code. Callers discard whatever a panic may have left half changed.
pub(crate) fn catching<T>(code: impl FnOnce() -> T) -> Result<T, Fault> {
    catch_unwind(AssertUnwindSafe(code)).map_err(|panic| {
        let text = panic.downcast_ref::<String>().map(String::as_str);
        Fault::new(text.or(panic.downcast_ref::<&str>().copied()).unwrap_or("a panic"))
    })
}

fn shortened(reason: impl ToString) -> String {
    let mut text = reason.to_string();
    text.truncate(text.floor_char_boundary(MESSAGE_BYTES_MAX));
    text
}
