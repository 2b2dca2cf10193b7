//! Formats counts, ranges and paths for messages.

use std::path::Path;

use indicatif::HumanCount;

/// `1 record`, `1,204 records`.
pub(crate) fn count(number: u64, thing: &str) -> String {
    let ending = if number == 1 { "" } else { "s" };
    format!("{} {thing}{ending}", HumanCount(number))
}

/// `7`, or `7 to 9`.
pub(crate) fn span(first: u64, last: u64) -> String {
    if first == last { first.to_string() } else { format!("{first} to {last}") }
}

/// Formats a path as one argument of a suggested command, quoted for the shell if necessary.
pub(crate) fn shell_word(path: &Path) -> String {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[cfg(unix)]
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

    #[test]
    fn one_is_singular() {
        assert_eq!([count(1, "record"), count(0, "record")], ["1 record", "0 records"]);
        assert_eq!(count(1204, "segment"), "1,204 segments");
        assert_eq!([span(7, 7), span(7, 9)], ["7", "7 to 9"]);
    }
}
