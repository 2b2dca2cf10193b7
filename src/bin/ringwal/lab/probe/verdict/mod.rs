//! Interprets the findings of a probe: a grade per workload, suggested settings, and warnings.
//!
//! 1. The verdict is a pure function of the findings, so tests can use synthetic disks.
//! 2. Each limit names its source, and each setting names the measurement that supports it.
//! 3. A disk that may lose acknowledged writes fails every workload, however fast it is.

mod requirement;
mod settings;
mod stalls;
mod uses;
mod warnings;

use crate::lab::probe::findings::Findings;

pub(crate) use requirement::Requirement;
pub(crate) use settings::{KEEP_DEFAULTS, Setting};
pub(crate) use uses::{Grade, Judged, Use};

#[derive(Clone, Debug)]
pub(crate) struct Verdict {
    /// The headline.
    pub(crate) summary: String,
    pub(crate) uses: Vec<Judged>,
    pub(crate) settings: Vec<Setting>,
    /// The most serious warning comes first.
    pub(crate) warnings: Vec<String>,
}

/// The findings about a disk, and their verdict.
pub(crate) struct Report {
    pub(crate) findings: Findings,
    pub(crate) verdict: Verdict,
}

pub(crate) fn judge(findings: &Findings) -> Verdict {
    let not_durable = warnings::not_durable(findings);
    let uses = uses::judge(findings, not_durable.is_some());
    let summary = match &not_durable {
        Some(why) => format!("This disk may lose writes: {}.", why.brief),
        None => summary(&uses),
    };
    let mut warnings = Vec::from_iter(not_durable.map(|why| why.full));
    warnings.extend(stalls::warnings(findings));
    warnings.extend(warnings::others(findings));
    Verdict { summary, uses, settings: Vec::from_iter(settings::appenders(findings)), warnings }
}

fn summary(uses: &[Judged]) -> String {
    let named = |grade: Grade| {
        let names: Vec<&str> =
            uses.iter().filter(|it| it.grade == grade).map(|it| it.what).collect();
        (!names.is_empty()).then(|| listed(&names))
    };
    let parts = [Grade::Good, Grade::Usable, Grade::TooSlow]
        .map(|grade| named(grade).map(|names| format!("{grade} for {names}")));
    let parts: Vec<String> = parts.into_iter().flatten().collect();
    let etcd =
        if uses.iter().any(|it| it.fails_etcd) { " It fails etcd's requirement." } else { "" };
    format!("This disk is {}.{etcd}", parts.join(", "))
}

/// `a`, `a and b`, or `a, b and c`.
pub(crate) fn listed(names: &[&str]) -> String {
    match names {
        [] => String::new(),
        [one] => (*one).to_owned(),
        [before @ .., last] => format!("{} and {last}", before.join(", ")),
    }
}

#[cfg(test)]
pub(crate) mod tests;
