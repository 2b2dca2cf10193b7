//! A load: how many threads or tasks append, and the size of their records.

use std::fmt;
use std::str::FromStr;

use anyhow::{Result, bail, ensure};

use crate::records::STAMP_BYTES;

pub const APPENDERS_MAX: usize = 4096;

#[derive(Clone, Copy)]
pub enum Driver {
    Threads,
    Tasks,
}

/// Each appender appends a record, waits until it is durable, and repeats.
#[derive(Clone, Copy)]
pub struct Case {
    pub driver: Driver,
    pub appenders: usize,
    pub size: usize,
    pub busy_loops: usize,
}

impl FromStr for Case {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> Result<Case> {
        let (driver, numbers) = match text.split_once(':') {
            Some(("threads", numbers)) => (Driver::Threads, numbers),
            Some(("tasks", numbers)) => (Driver::Tasks, numbers),
            _ => bail!("expected threads:COUNT:BYTES or tasks:COUNT:BYTES"),
        };
        let numbers: Result<Vec<usize>, _> = numbers.split(':').map(str::parse).collect();
        let case = match numbers.as_deref() {
            Ok(&[appenders, size]) => Case { driver, appenders, size, busy_loops: 0 },
            Ok(&[appenders, size, busy_loops]) => Case { driver, appenders, size, busy_loops },
            _ => bail!("expected two or three numbers, separated by colons"),
        };
        let is_allowed = (1..=APPENDERS_MAX).contains(&case.appenders);
        ensure!(is_allowed, "expected 1 to {APPENDERS_MAX} appenders");
        ensure!((STAMP_BYTES..=65_536).contains(&case.size), "expected 16 to 65536 bytes");
        ensure!(case.busy_loops <= 256, "expected at most 256 busy loops");
        Ok(case)
    }
}

impl fmt::Display for Case {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let noun = match self.driver {
            Driver::Threads => "thread",
            Driver::Tasks => "task",
        };
        let plural = if self.appenders == 1 { "" } else { "s" };
        write!(f, "{} {noun}{plural}, ", grouped(self.appenders))?;
        match self.size {
            size if size % 1024 == 0 => write!(f, "{} KiB", size / 1024)?,
            size => write!(f, "{size} B")?,
        }
        if self.busy_loops > 0 {
            write!(f, ", {} busy", self.busy_loops)?;
        }
        Ok(())
    }
}

/// A number with commas between its thousands.
pub fn grouped(number: usize) -> String {
    match number {
        0..1000 => number.to_string(),
        _ => format!("{},{:03}", grouped(number / 1000), number % 1000),
    }
}
