//! `ringwal completions` and `ringwal man`, both generated from the option definitions.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::Command;
use clap_complete::Shell;
use clap_mangen::Man;
use ringwal::cli_support::note_change;

use crate::output::exit::Failure;
use crate::output::stdio::{print, say};

/// `ringwal completions`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ringwal completions bash > /etc/bash_completion.d/ringwal
  ringwal completions zsh > \"${fpath[1]}/_ringwal\"
  ringwal completions fish > ~/.config/fish/completions/ringwal.fish")]
pub(crate) struct CompletionsArgs {
    /// The shell to generate completions for.
    #[arg(value_enum)]
    pub(crate) shell: Shell,
}

/// `ringwal man`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Example:
  ringwal man /usr/local/share/man/man1 && man ringwal-salvage")]
pub(crate) struct ManArgs {
    /// Output directory, created if missing. Each command gets one page.
    pub(crate) dir: PathBuf,
}

/// Prints the completions of `command`.
pub(crate) fn completions(
    args: &CompletionsArgs,
    mut command: Command,
) -> Result<ExitCode, Failure> {
    let mut script = Vec::new();
    let name = command.get_name().to_owned();
    clap_complete::generate(args.shell, &mut command, name, &mut script);
    print(String::from_utf8_lossy(&script))?;
    Ok(ExitCode::SUCCESS)
}

/// Writes the manual pages of `command` and of its subcommands.
pub(crate) fn man(args: &ManArgs, mut command: Command) -> Result<ExitCode, Failure> {
    command.build();
    let name = command.get_name().to_owned();
    let shown = command.get_subcommands().filter(|it| !it.is_hide_set() && it.get_name() != "help");
    let pages: Vec<Command> = shown.cloned().collect();
    fs::create_dir_all(&args.dir).map_err(|error| Failure::Raw(args.dir.clone(), error))?;
    write_page(&args.dir, &name, command)?;
    note_change();
    for page in &pages {
        let full_name = format!("{name}-{}", page.get_name());
        write_page(&args.dir, &full_name, page.clone())?;
    }
    say(format_args!("{} pages in {}", pages.len() + 1, args.dir.display()))?;
    Ok(ExitCode::SUCCESS)
}

fn write_page(dir: &Path, name: &str, command: Command) -> Result<(), Failure> {
    let path = dir.join(format!("{name}.1"));
    // clap requires a `'static` name.
    let shown: &'static str = Box::leak(name.to_owned().into_boxed_str());
    let examples = command.get_after_help().map(ToString::to_string).unwrap_or_default();
    let command = command.name(shown).version(env!("CARGO_PKG_VERSION")).after_help(None::<&str>);
    let mut page = Vec::new();
    let rendered = Man::new(command).render(&mut page);
    page.extend(verbatim(&examples).into_bytes());
    rendered.and_then(|()| fs::write(&path, page)).map_err(|error| Failure::Raw(path, error))
}

/// Formats the examples and notes as a roff section that keeps their line breaks.
fn verbatim(text: &str) -> String {
    let mut page = ".SH EXAMPLES AND NOTES\n.nf\n".to_owned();
    for line in text.lines() {
        // roff would read a leading period or quote as a request.
        page.push_str("\\&");
        page.push_str(&line.replace('\\', "\\e").replace('-', "\\-"));
        page.push('\n');
    }
    page + ".fi\n"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_of_examples_are_no_requests() {
        assert_eq!(verbatim("."), ".SH EXAMPLES AND NOTES\n.nf\n\\&.\n.fi\n");
        assert!(verbatim("a\\b --c").contains("\\&a\\eb \\-\\-c\n"));
    }
}
