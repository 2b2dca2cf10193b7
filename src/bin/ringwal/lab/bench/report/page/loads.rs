//! Groups the cases that differ only in their number of appenders. Each group is one chart.

use crate::lab::bench::report::results::CaseResult;
use crate::lab::measure::case::{Case, Mode};
use crate::lab::report::quantity::{Bytes, appenders};

/// One group of cases, sorted by the number of appenders.
pub(crate) struct Load<'a> {
    /// The parameters that distinguish it from the other groups.
    pub(crate) name: String,
    pub(crate) cases: Vec<&'a CaseResult>,
}

impl Load<'_> {
    /// Whether it has only one number of appenders.
    pub(crate) fn is_single(&self) -> bool {
        self.cases[0].case == self.largest().case
    }

    /// The case with the most appenders.
    pub(crate) fn largest(&self) -> &CaseResult {
        // A load is never empty.
        self.cases[self.cases.len() - 1]
    }
}

/// Groups the cases, in order of first appearance.
pub(crate) fn loads(cases: &[CaseResult]) -> Vec<Load<'_>> {
    let same = |one: &Case, other: &Case| Case { threads: one.threads, ..*other } == *one;
    let mut loads: Vec<Load<'_>> = Vec::new();
    for result in cases {
        match loads.iter_mut().find(|load| same(&load.cases[0].case, &result.case)) {
            Some(load) => load.cases.push(result),
            None => loads.push(Load { name: String::new(), cases: vec![result] }),
        }
    }
    let differs =
        |of: fn(&Case) -> u64| cases.iter().any(|result| of(&result.case) != of(&cases[0].case));
    let modes = cases.iter().any(|result| result.case.mode != cases[0].case.mode);
    let grows = differs(|case| u64::from(case.grow));
    let thinks = differs(|case| case.think.as_micros() as u64);
    for load in &mut loads {
        let case = &load.cases[0].case;
        let mut name = format!("{} records", Bytes(case.size as f64));
        if let Some(rate) = case.rate() {
            name += &format!(", {rate} arrivals/s");
        } else if modes {
            name += &format!(", {}", case.mode);
        }
        if thinks {
            name += &format!(", think time {} us", case.think.as_micros());
        }
        if grows {
            name += &format!(", {}", case.segments());
        }
        load.name = name;
        load.cases.sort_by_key(|result| result.case.threads);
    }
    loads
}

/// For example, `16 threads`.
pub(crate) fn describe_appenders(case: &Case) -> String {
    appenders(case.threads, case.mode == Mode::Tasks)
}
