//! What the findings of a probe mean: for each use a grade, the settings to take, and doubts.
//!
//! 1. It is a pure function of the findings, so its tests make up disks.
//! 2. Each limit is stated with its source, and each setting with the measurement behind it.
//! 3. A disk that seems to forget what it acknowledged is good for nothing, however fast it is.

mod settings;
mod uses;
mod warnings;

use crate::lab::probe::findings::Findings;

pub(crate) use settings::Setting;
pub(crate) use uses::{Grade, Judged};

/// What the findings mean.
#[derive(Clone, Debug)]
pub(crate) struct Verdict {
    /// One sentence.
    pub(crate) summary: String,
    pub(crate) uses: Vec<Judged>,
    pub(crate) settings: Vec<Setting>,
    /// What the reader should look into, the worst first.
    pub(crate) warnings: Vec<String>,
}

/// Judges the findings.
pub(crate) fn judge(findings: &Findings) -> Verdict {
    let forgets = warnings::forgets(findings);
    let uses = uses::judge(findings, forgets.is_some());
    let summary = match &forgets {
        Some(why) => format!("Keep no log here that must survive a loss of power: {}.", why.brief),
        None => summary(&uses),
    };
    let warnings = forgets.into_iter().map(|why| why.full).chain(warnings::others(findings));
    Verdict { summary, uses, settings: settings::choose(findings), warnings: warnings.collect() }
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
    format!("This disk is {}.", parts.join(", "))
}

/// `a`, `a and b`, or `a, b and c`.
fn listed(names: &[&str]) -> String {
    match names {
        [] => String::new(),
        [one] => (*one).to_owned(),
        [before @ .., last] => format!("{} and {last}", before.join(", ")),
    }
}

#[cfg(test)]
pub(crate) mod tests;
