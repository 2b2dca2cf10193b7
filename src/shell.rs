//! Quotes paths in the commands that messages advise.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};

/// Formats a path as one argument of a suggested command, quoted for the shell if necessary.
pub fn shell_word(path: &Path) -> String {
    let path = path.to_string_lossy();
    let path = if path.starts_with('-') { format!("./{path}") } else { path.into_owned() };
    let punctuation = if cfg!(windows) { r"/._-+:@\~" } else { "/._-+:@" };
    if path.chars().all(|c| c.is_alphanumeric() || punctuation.contains(c)) {
        path
    } else if cfg!(windows) {
        format!("\"{path}\"")
    } else {
        format!("'{}'", path.replace('\'', r"'\''"))
    }
}

/// Like [`shell_word`], for an argument that may be an option.
pub fn argument_word(argument: &OsStr) -> String {
    let argument = argument.to_string_lossy();
    let rest = argument.trim_start_matches('-');
    match &argument[..argument.len() - rest.len()] {
        "" if rest.is_empty() => "''".to_owned(),
        dashes => format!("{dashes}{}", shell_word(Path::new(rest))),
    }
}

/// Like [`shell_word`], for a command that may be run later, in another directory.
pub fn absolute_word(path: &Path) -> String {
    let path = std::path::absolute(path).unwrap_or_else(|_| Path::new(".").join(path));
    shell_word(&path.components().collect::<PathBuf>())
}

#[cfg(all(test, unix))]
mod tests {
    use super::*;

    #[test]
    fn a_path_is_one_shell_word() {
        for (path, word) in [
            ("/srv/log-1.é", "/srv/log-1.é"),
            ("my log; $HOME", "'my log; $HOME'"),
            ("it's", r"'it'\''s'"),
            ("-log", "./-log"),
        ] {
            assert_eq!(shell_word(Path::new(path)), word);
        }
    }
}
