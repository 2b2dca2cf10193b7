//! Formats counts and ranges for messages.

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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_is_singular() {
        assert_eq!([count(1, "record"), count(0, "record")], ["1 record", "0 records"]);
        assert_eq!(count(1204, "segment"), "1,204 segments");
        assert_eq!([span(7, 7), span(7, 9)], ["7", "7 to 9"]);
    }
}
