//! Prints help and command-line errors.

use std::env;
use std::io::Write;

use clap::error::{ContextKind, ContextValue, Error};
use clap::{Arg, Command};
use ringwal::cli_support::escape::is_control;

use crate::output::exit::{Failure, USAGE};
use crate::output::stdio::{
    print, say_also, stderr, stderr_is_terminal, stdout, stdout_is_terminal, unless_closed,
};

/// Prints help to standard output and anything else to standard error. Returns the exit code.
///
/// # Errors
///
/// Help could not be printed.
pub(crate) fn report(error: &Error, mut command: Command) -> Result<u8, Failure> {
    let text = error.render();
    if error.exit_code() == 0 {
        if stdout_is_terminal() && may_use_colors() {
            let written = stdout().write_all(text.ansi().to_string().as_bytes());
            unless_closed(written).map_err(Failure::Output)?;
        } else {
            print(text)?;
        }
        return Ok(0);
    }
    command.build();
    let variable = variable_of(error, &command);
    if let Some((name, _)) = variable.as_ref().filter(|(_, value)| value.is_empty()) {
        say_also(format_args!(
            "ringwal: the environment variable {name} is empty: give it a value, or unset it"
        ));
        return Ok(USAGE);
    }
    if stderr_is_terminal() && may_use_colors() {
        // The exit code reports the failure even if the message cannot be written.
        let _ = stderr().write_all(text.ansi().to_string().as_bytes());
    } else {
        say_also(text.to_string().trim_end());
    }
    if let Some((name, value)) = variable {
        say_also(format_args!(
            "ringwal: that value is from the environment variable {name}, which is {value:?}"
        ));
    }
    Ok(USAGE)
}

/// Colored text bypasses escaping, so it is used only if nothing that clap may quote (arguments and
/// the command's environment variables) contains a control character.
fn may_use_colors() -> bool {
    let own = env::vars_os().filter(|(name, _)| name.to_string_lossy().starts_with("RINGWAL_"));
    let mut quoted = env::args_os().chain(own.map(|(_, value)| value));
    env::var_os("NO_COLOR").is_none_or(|set| set.is_empty())
        && !quoted.any(|text| text.to_string_lossy().contains(is_control))
}

/// Returns the name and value of the environment variable that supplied the rejected value.
fn variable_of(error: &Error, command: &Command) -> Option<(String, String)> {
    let Some(ContextValue::String(named)) = error.get(ContextKind::InvalidArg) else { return None };
    let is_named = |arg: &&Arg| arg.to_string() == *named;
    let args = command.get_subcommands().flat_map(Command::get_arguments);
    let arg = args.filter(|arg| arg.get_env().is_some()).find(is_named)?;
    let flag = format!("--{}", arg.get_long()?);
    let is_flag = |given: String| {
        given.strip_prefix(&flag).is_some_and(|rest| rest.is_empty() || rest.starts_with('='))
    };
    if env::args_os().any(|given| is_flag(given.to_string_lossy().into_owned())) {
        return None;
    }
    let name = arg.get_env()?;
    let value = env::var_os(name)?;
    Some((name.to_string_lossy().into_owned(), value.to_string_lossy().into_owned()))
}
