//! Quotes a path for a command that a message suggests.

use std::path::Path;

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

#[cfg(test)]
#[cfg(unix)]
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
