//! The options of a run, from its command line.

use std::fmt;

use clap::ArgAction;

pub(crate) struct RunOption {
    /// Without the dashes.
    pub(crate) name: String,
    /// `None` for a flag.
    pub(crate) value: Option<String>,
}

impl fmt::Display for RunOption {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.value {
            Some(value) => write!(f, "--{} {value}", self.name),
            None => write!(f, "--{}", self.name),
        }
    }
}

/// The options of the subcommand `A` in a command line, including defaults and values from the
/// environment. `None` if `A` does not accept the line.
pub(crate) fn options_in<A: clap::Args>(command_line: &[String]) -> Option<Vec<RunOption>> {
    let mut command = A::augment_args(clap::Command::new(""));
    // The subcommand acts as the program name.
    let given = command.try_get_matches_from_mut(command_line.get(1..)?).ok()?;
    let options = command.get_arguments().filter(|arg| !arg.is_hide_set()).filter_map(|arg| {
        let id = arg.get_id().as_str();
        let name = arg.get_long()?.to_owned();
        match arg.get_action() {
            ArgAction::SetTrue => given.get_flag(id).then_some(RunOption { name, value: None }),
            action if action.takes_values() => {
                let values = given.get_raw(id)?.map(|value| value.to_string_lossy());
                Some(RunOption { name, value: Some(values.collect::<Vec<_>>().join(",")) })
            }
            _ => None,
        }
    });
    Some(options.collect())
}
