//! Variants of the calls with a replay callback, for callbacks with the caller's own error type.
//!
//! They are separate calls, because a generic error type on the others would break the type
//! inference of existing callbacks.

use crate::engine::Log;
use crate::engine::copy::salvage::Salvage;
use crate::engine::options::Builder;
use crate::engine::read::reader::Reader;
use crate::engine::read::replay::{Replayed, Restore};
use crate::engine::record::RecordRef;
use crate::error::{Error, Result};

/// Runs `call`, whose callback passes its results through the given function. Returns the
/// callback's error if it had one.
fn with_own_error<T, E: From<Error>>(
    call: impl FnOnce(&mut dyn FnMut(Result<(), E>) -> Result<()>) -> Result<T>,
) -> Result<T, E> {
    let mut own = None;
    let result = call(&mut |result| {
        result.map_err(|error| {
            own = Some(error);
            // Any error stops the replay, and the caller never sees this one.
            Error::Closed
        })
    });
    own.map_or_else(|| result.map_err(E::from), Err)
}

impl Builder {
    /// [`open_replaying`](Self::open_replaying) for a callback with its own error type.
    ///
    /// ```
    /// use std::error::Error;
    /// use std::num::ParseIntError;
    ///
    /// use ringwal::Log;
    ///
    /// fn open(dir: &std::path::Path) -> Result<(Log, u64), Box<dyn Error>> {
    ///     let mut sum = 0;
    ///     let log = Log::builder(dir).try_open_replaying(|_, data| {
    ///         sum += str::from_utf8(data)?.parse::<u64>()?;
    ///         Ok::<_, Box<dyn Error>>(())
    ///     })?;
    ///     Ok((log, sum))
    /// }
    ///
    /// let dir = tempfile::tempdir()?;
    /// open(dir.path())?.0.append("seven")?;
    /// assert!(open(dir.path()).unwrap_err().is::<ParseIntError>());
    /// # Ok::<(), Box<dyn Error>>(())
    /// ```
    ///
    /// # Errors
    ///
    /// The first error of `replay`, unchanged, or an error of [`open`](Self::open), converted.
    pub fn try_open_replaying<E: From<Error>>(
        self,
        mut replay: impl FnMut(RecordRef, &[u8]) -> Result<(), E>,
    ) -> Result<Log, E> {
        with_own_error(|keep| self.open_replaying(|at, data| keep(replay(at, data))))
    }

    /// [`open_replaying_records`](Self::open_replaying_records) for a callback with its own error
    /// type.
    ///
    /// # Errors
    ///
    /// As [`try_open_replaying`](Self::try_open_replaying).
    pub fn try_open_replaying_records<E: From<Error>>(
        self,
        mut replay: impl FnMut(Replayed<'_>) -> Result<(), E>,
    ) -> Result<Log, E> {
        with_own_error(|keep| self.open_replaying_records(|record| keep(replay(record))))
    }

    /// [`open_restoring`](Self::open_restoring) for a callback with its own error type.
    ///
    /// # Errors
    ///
    /// As [`try_open_replaying`](Self::try_open_replaying).
    pub fn try_open_restoring<E: From<Error>>(
        self,
        mut restore: impl FnMut(Restore<'_>) -> Result<(), E>,
    ) -> Result<Log, E> {
        with_own_error(|keep| self.open_restoring(|step| keep(restore(step))))
    }

    /// [`read_only_replaying`](Self::read_only_replaying) for a callback with its own error type.
    ///
    /// # Errors
    ///
    /// The first error of `replay`, unchanged, or an error of that call, converted.
    pub fn try_read_only_replaying<E: From<Error>>(
        self,
        mut replay: impl FnMut(RecordRef, &[u8]) -> Result<(), E>,
    ) -> Result<Reader, E> {
        with_own_error(|keep| self.read_only_replaying(|at, data| keep(replay(at, data))))
    }
}

impl Salvage {
    /// [`for_each_record`](Self::for_each_record) for a callback with its own error type.
    ///
    /// # Errors
    ///
    /// The first error of `on_record`, unchanged, or an error of that call, converted.
    pub fn try_for_each_record<E: From<Error>>(
        &self,
        mut on_record: impl FnMut(RecordRef, &[u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        with_own_error(|keep| self.for_each_record(&mut |at, data| keep(on_record(at, data))))
    }
}
