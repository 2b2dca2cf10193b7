//! The options of a run that are not the default, for its report and for `--compare`.
//!
//! Options are compared by their effect, so `--size 1KiB` equals `--size 1024`, and `--gather true`
//! equals no option.

use std::mem;
use std::path::Path;

use clap::{Args, FromArgMatches};

use crate::lab::bench::args::BenchArgs;
use crate::lab::report::options::options_in;
use crate::lab::report::rows::printable;

/// These options change only the report.
const OF_THE_REPORT: [&str; 3] = ["wide", "json", "html"];

#[derive(Default)]
pub(crate) struct ChangedOptions(Vec<Changed>);

struct Changed {
    /// The option as it was given.
    text: String,
    effect: String,
}

impl ChangedOptions {
    /// `None` if this release does not accept the command line.
    pub(crate) fn of(command_line: &[String]) -> Option<ChangedOptions> {
        let default = effect_of(None)?;
        let mut changed = Vec::new();
        for option in options_in::<BenchArgs>(command_line)? {
            let word = match &option.value {
                Some(value) => format!("--{}={value}", option.name),
                None => option.to_string(),
            };
            let effect = effect_of(Some(&word))?;
            if effect != default && !OF_THE_REPORT.contains(&option.name.as_str()) {
                changed.push(Changed { text: printable(option), effect });
            }
        }
        Some(ChangedOptions(changed))
    }

    /// Those that `other` lacks, as they were given; `None` if there are none.
    pub(crate) fn not_in(&self, other: &ChangedOptions) -> Option<String> {
        let is_own = |own: &&Changed| other.0.iter().all(|it| it.effect != own.effect);
        let texts: Vec<&str> = self.0.iter().filter(is_own).map(|it| it.text.as_str()).collect();
        (!texts.is_empty()).then(|| texts.join(" "))
    }
}

/// Describes all settings of a run that has at most this one option.
fn effect_of(option: Option<&str>) -> Option<String> {
    let command = BenchArgs::augment_args(clap::Command::new("")).no_binary_name(true);
    let mut args = BenchArgs::from_arg_matches(&command.try_get_matches_from(option).ok()?).ok()?;
    // Only the builder knows the engine's defaults.
    let builder = mem::take(&mut args.engine).builder(Path::new(""));
    Some(format!("{args:?} {builder:?}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(options: &str) -> Option<ChangedOptions> {
        let line = format!("ringwal bench DIR {options}");
        ChangedOptions::of(&Vec::from_iter(line.split_whitespace().map(str::to_owned)))
    }

    fn only_in(one: &str, other: &str) -> Option<String> {
        of(one).unwrap().not_in(&of(other).unwrap())
    }

    #[test]
    fn defaults_and_the_options_of_the_report_are_no_change() {
        let options = "--secs 1s --size 100,1KiB,16KiB --gather true --batch-bytes 1MiB \
                       --durability synced --wide --json a --html b";
        assert_eq!(only_in(options, ""), None);
    }

    #[test]
    fn options_differ_by_their_effect_and_not_by_their_spelling() {
        let one = "--size 1KiB --threads 1 --threads 2 --grow --durability=written";
        let other = "--durability queued --threads 1,2 --size 1024";
        assert_eq!(only_in(one, other).unwrap(), "--grow --durability written");
        assert_eq!(only_in(other, one).unwrap(), "--durability queued");
    }

    #[test]
    fn every_option_of_a_measurement_has_an_effect() {
        let mut command = BenchArgs::augment_args(clap::Command::new("").disable_help_flag(true));
        command.build();
        for arg in command.get_arguments() {
            let Some(name) = arg.get_long() else { continue };
            if OF_THE_REPORT.contains(&name) || ["compare", "life"].contains(&name) {
                continue;
            }
            let named = arg.get_possible_values();
            let values = named.iter().map(|it| it.get_name()).chain(["", "17", "17s"]);
            let mut changed = values.filter_map(|value| of(&format!("--{name} {value}")));
            assert!(changed.any(|it| it.0.len() == 1), "--{name}");
        }
    }
}
