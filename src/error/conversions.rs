//! Wraps the errors of the parts in [`Error`].

use crate::error::{ConsumerError, Error, MachineError, ReplicationError};

impl From<ConsumerError> for Error {
    fn from(error: ConsumerError) -> Error {
        Error::Consumer(error)
    }
}

impl From<MachineError> for Error {
    fn from(error: MachineError) -> Error {
        Error::Machine(error)
    }
}

impl From<ReplicationError> for Error {
    fn from(error: ReplicationError) -> Error {
        Error::Replication(error)
    }
}
