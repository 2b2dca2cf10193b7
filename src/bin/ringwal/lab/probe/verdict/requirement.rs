//! The value of `--require`: the lowest acceptable grade for a workload.

use std::fmt;

use crate::lab::probe::verdict::Verdict;
use crate::lab::probe::verdict::uses::{Grade, Use};

#[derive(Clone, Copy, Debug)]
pub(crate) struct Requirement {
    pub(crate) name: &'static str,
    grade: Grade,
}

impl Requirement {
    /// Parses `USE=GRADE`.
    pub(crate) fn parse(text: &str) -> Result<Requirement, String> {
        let Some((name, grade)) = text.split_once('=') else {
            return Err("give a use and a grade, such as raft=good".to_owned());
        };
        let name = Use::parse(name)?.name;
        let grade = match grade {
            "good" => Grade::Good,
            "usable" => Grade::Usable,
            _ => return Err("the grade must be good or usable".to_owned()),
        };
        Ok(Requirement { name, grade })
    }

    /// Why the verdict misses this requirement, if it does.
    pub(crate) fn missed_by(&self, verdict: &Verdict) -> Option<String> {
        let judged = verdict.uses.iter().find(|it| it.name == self.name);
        let judged = judged.expect("a probe measures every required use");
        match judged.grade {
            Grade::NotDurable => Some("this disk may lose writes".to_owned()),
            grade if grade <= self.grade => None,
            grade => Some(format!("this disk is {grade} for {}: {}", judged.what, judged.reason)),
        }
    }
}

impl fmt::Display for Requirement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "--require {}={}", self.name, self.grade)
    }
}
