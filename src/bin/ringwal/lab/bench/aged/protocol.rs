//! The line protocol between `bench` and the child process that owns an aged log.
//!
//! | request | answer, in this order |
//! |---|---|
//! | `begin RUN SIZE` | nothing |
//! | `append RECORDS` | records, seconds, seconds of CPU time |
//! | `usage` | resident KiB, descriptors, files; the strategy |
//! | `keep RECORDS` | nothing |
//! | `reopen` | records, bytes of files, segments; seconds to open, of recovery, to the first and \
//! to the last record |
//!
//! An answer is `ok` and its figures as a JSON array, with `null` for one that is unavailable. A
//! failure is `failed CODE EVIDENCE MESSAGE` and ends the process.

use std::fmt;
use std::str::FromStr;

use serde_json::json;

use crate::output::exit::Failure;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Request {
    /// Create a log for records of `size` bytes, with content seeded by `run`.
    Begin { run: u64, size: usize },
    /// Append this many records, with periodic truncation.
    Append(u64),
    /// Report the resource usage of the process.
    Usage,
    /// Truncate to this many records.
    Keep(u64),
    /// Close the log, reopen it and verify all records.
    Reopen,
}

impl fmt::Display for Request {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Request::Begin { run, size } => write!(f, "begin {run} {size}"),
            Request::Append(records) => write!(f, "append {records}"),
            Request::Usage => write!(f, "usage"),
            Request::Keep(records) => write!(f, "keep {records}"),
            Request::Reopen => write!(f, "reopen"),
        }
    }
}

impl FromStr for Request {
    type Err = Failure;

    fn from_str(line: &str) -> Result<Request, Failure> {
        let words: Vec<&str> = line.split_whitespace().collect();
        match words[..] {
            ["begin", run, size] => {
                Ok(Request::Begin { run: number(line, run)?, size: number(line, size)? })
            }
            ["append", records] => number(line, records).map(Request::Append),
            ["usage"] => Ok(Request::Usage),
            ["keep", records] => number(line, records).map(Request::Keep),
            ["reopen"] => Ok(Request::Reopen),
            _ => Err(unexpected(line)),
        }
    }
}

/// The cost of appending.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Appended {
    pub(crate) records: u64,
    pub(crate) seconds: f64,
    pub(crate) cpu_seconds: Option<f64>,
}

/// The resource usage of the process.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Usage {
    pub(crate) resident_kib: Option<u64>,
    pub(crate) descriptors: Option<u64>,
    /// Files in the directory of the log.
    pub(crate) files: u64,
    pub(crate) strategy: String,
}

/// The cost of opening with a cold cache.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Opened {
    /// Live records, all verified.
    pub(crate) records: u64,
    /// The size of all segments.
    pub(crate) file_bytes: u64,
    pub(crate) segments: u64,
    /// Seconds until the log was open.
    pub(crate) opened: f64,
    /// Seconds of recovery, as the log reports.
    pub(crate) recovered: f64,
    /// Seconds until the first record was read.
    pub(crate) first: f64,
    /// Seconds until all records were read and compared.
    pub(crate) last: f64,
}

/// Implements `Display` and `FromStr` for an answer, as a JSON array of these fields.
macro_rules! figures {
    ($name:ident: $($field:ident),+) => {
        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{}", json!([$(self.$field),+]))
            }
        }

        impl FromStr for $name {
            type Err = Failure;

            fn from_str(line: &str) -> Result<$name, Failure> {
                let ($($field),+) = serde_json::from_str(line).map_err(|_| unexpected(line))?;
                Ok($name { $($field),+ })
            }
        }
    };
}

figures!(Appended: records, seconds, cpu_seconds);
figures!(Usage: resident_kib, descriptors, files, strategy);
figures!(Opened: records, file_bytes, segments, opened, recovered, first, last);

/// Encodes an answer as one line.
pub(crate) fn answer(result: Result<String, &Failure>) -> String {
    match result {
        Ok(answer) => format!("ok {answer}"),
        Err(failure) => {
            let message = failure.to_string().replace('\n', " ");
            format!("failed {} {} {message}", failure.code(), failure.is_evidence())
        }
    }
}

/// Parses an answer.
pub(crate) fn answered(line: &str) -> Result<&str, Failure> {
    let line = line.trim_end();
    if let Some(answer) = line.strip_prefix("ok") {
        return Ok(answer);
    }
    let mut words = line.splitn(4, ' ');
    match (words.next(), words.next(), words.next(), words.next()) {
        (Some("failed"), Some(code), Some(is_evidence), Some(message)) => Err(Failure::Passed {
            code: number(line, code)?,
            is_evidence: number(line, is_evidence)?,
            message: message.to_owned(),
        }),
        _ => Err(unexpected(line)),
    }
}

fn number<T: FromStr>(line: &str, word: &str) -> Result<T, Failure> {
    word.parse().map_err(|_| unexpected(line))
}

fn unexpected(line: &str) -> Failure {
    Failure::Invariant(format!("unexpected line between bench and its child process: {line:?}"))
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub(crate) fn opened(records: u64, opened: f64) -> Opened {
        let (recovered, first, last) = (opened / 2.0, opened + 1.0, opened + 2.0);
        Opened { records, file_bytes: records * 8, segments: 3, opened, recovered, first, last }
    }

    #[track_caller]
    fn assert_comes_through<T>(said: T)
    where
        T: fmt::Display + FromStr<Err = Failure> + PartialEq + fmt::Debug,
    {
        let line = answer(Ok(said.to_string()));
        assert_eq!(answered(&line).unwrap().parse::<T>().unwrap(), said);
    }

    #[test]
    fn requests_and_answers_come_through_as_they_were() {
        let begin = Request::Begin { run: 3, size: 100 };
        for ask in [begin, Request::Append(9), Request::Usage, Request::Keep(8), Request::Reopen] {
            assert_comes_through(ask);
        }
        for cpu_seconds in [None, Some(0.1 + 0.2)] {
            assert_comes_through(Appended { records: 7, seconds: 1e-9, cpu_seconds });
        }
        let strategy = "write-then-sync".to_owned();
        let (resident_kib, descriptors) = (None, Some(5));
        assert_comes_through(Usage { resident_kib, descriptors, files: 2, strategy });
        assert_comes_through(opened(5, 0.3));
    }

    #[test]
    fn a_failure_keeps_its_message_its_code_and_whether_it_is_evidence() {
        let failures = [
            (Failure::Mismatch("record 3\nis lost".to_owned()), 1, true, "record 3 is lost"),
            (Failure::Request("no".to_owned()), 2, false, "no"),
        ];
        for (failure, code, is_evidence, message) in failures {
            let passed = answered(&answer(Err(&failure))).unwrap_err();
            assert_eq!((passed.code(), passed.is_evidence()), (code, is_evidence));
            assert!(passed.to_string().ends_with(message), "{passed}");
        }
    }

    #[test]
    fn malformed_lines_are_refused() {
        for line in ["", "begin 1", "begin 1 x", "append", "append -1", "usage 1", "stop"] {
            assert!(line.parse::<Request>().is_err(), "{line}");
        }
        for line in ["", "failed", "failed 1 maybe x", "fine"] {
            assert!(matches!(answered(line), Err(Failure::Invariant(_))), "{line}");
        }
        assert!("[1,2]".parse::<Opened>().is_err() && "[1,true,null]".parse::<Appended>().is_err());
    }
}
