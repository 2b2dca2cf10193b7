//! Recognizes a lack of threads or descriptors, which a long-running command waits out.

use std::io;

use ringwal::Error;

use crate::output::exit::Failure;
use crate::util::system::{errno, has_errno};

impl Failure {
    pub(crate) fn lacks_threads_or_descriptors(&self) -> bool {
        match self {
            Failure::Log(error) => lacks_threads_or_descriptors(error),
            Failure::Setup(_, error) | Failure::Raw(_, error) | Failure::Output(error) => {
                has_shortage_code(error)
            }
            _ => false,
        }
    }
}

pub(crate) fn lacks_threads_or_descriptors(error: &Error) -> bool {
    matches!(error.root_cause(), Error::Io { source, .. } if has_shortage_code(source))
}

fn has_shortage_code(error: &io::Error) -> bool {
    let codes = [errno::NO_DESCRIPTOR, errno::NO_SYSTEM_DESCRIPTOR, errno::NO_THREAD];
    codes.into_iter().any(|code| has_errno(error, code))
}
