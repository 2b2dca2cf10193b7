//! The codec's error, and panics in the user's code.

use std::cell::Cell;
use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};

use serde::de::{Expected, Unexpected};

use crate::{Error, MachineError, Seq};

/// The longest message that is kept. Serde may quote a whole value.
const MESSAGE_BYTES_MAX: usize = 1024;

thread_local! {
    /// The errors that types have raised while they were decoded. An untagged enum swallows those
    /// of its variants, and serde passes the error type no state, so nothing else can count them.
    pub(super) static RAISED: Cell<u64> = const { Cell::new(0) };
}

/// Why a value was not written or read. It is boxed because every call of serde returns one.
#[derive(Clone, Debug)]
pub(crate) struct Fault(Box<Cause>);

#[derive(Clone, Debug)]
enum Cause {
    Value(String),
    /// The type has refused what a probe delivers in place of a value.
    Spoiled(String),
    TooDeep,
    Log(Error),
}

impl Fault {
    #[cold]
    pub(crate) fn new(reason: impl ToString) -> Fault {
        Fault(Box::new(Cause::Value(shortened(reason))))
    }

    /// A refusal by one of the checks that can be turned off.
    pub(super) fn reshaped(finding: impl ToString) -> Fault {
        let reason = shortened(finding) + "; check_shapes(false) allows that, and may lose data";
        Fault(Box::new(Cause::Value(reason)))
    }

    pub(super) fn too_deep() -> Fault {
        Fault(Box::new(Cause::TooDeep))
    }

    pub(crate) fn is_too_deep(&self) -> bool {
        matches!(*self.0, Cause::TooDeep)
    }

    pub(super) fn is_spoiled(&self) -> bool {
        matches!(*self.0, Cause::Spoiled(_))
    }

    /// Whether the log has failed, which says nothing about the value.
    pub(crate) fn is_of_log(&self) -> bool {
        matches!(*self.0, Cause::Log(_))
    }

    pub(super) fn at(self, path: &str) -> Fault {
        if self.is_of_log() { self } else { Fault::new(format!("{self} at {path}")) }
    }

    /// The error for a value that was about to be stored.
    pub(crate) fn refused(self) -> Error {
        match *self.0 {
            Cause::Log(error) => error,
            _ => MachineError::Encode { reason: self.to_string() }.into(),
        }
    }

    /// The error for a value that is stored from record `seq` on.
    pub(crate) fn in_record(self, seq: Seq) -> Error {
        match *self.0 {
            Cause::Log(error) => error,
            _ => MachineError::Decode { seq, reason: self.to_string() }.into(),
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
            Cause::Value(reason) | Cause::Spoiled(reason) => reason.fmt(f),
            Cause::TooDeep => f.write_str("the value is nested too deeply"),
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
        RAISED.set(RAISED.get() + 1);
        Fault::new(reason)
    }

    fn invalid_type(found: Unexpected<'_>, expected: &dyn Expected) -> Fault {
        RAISED.set(RAISED.get() + 1);
        let reason = format_args!("invalid type: {found}, expected {expected}");
        match found {
            Unexpected::NewtypeStruct => Fault(Box::new(Cause::Spoiled(shortened(reason)))),
            _ => Fault::new(reason),
        }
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
