//! The text of a store's error: what may be shown of it, and whether waiting can help.
//!
//! `object_store` exposes neither the status of a reply nor its error code, so both are read from
//! the text. An unknown failure counts as a passing one, which costs only time.

/// The most characters of a store's error that a message quotes, and of one word in it.
const QUOTED_MAX: usize = 700;
const WORD_MAX: usize = 150;

/// Whether a failure is permanent, the next step, and the phrases that identify it. The first
/// match counts.
const KINDS: [(bool, &str, &[&str]); 12] = [
    (
        true,
        "the object is in cold storage; bring the prefix back to a class that can be read at \
         once, and remove the lifecycle rule that moved it",
        &[" InvalidObjectState", " BlobArchived"],
    ),
    (true, "set this machine's clock", &[" RequestTimeTooSkewed"]),
    (
        true,
        "check the state of the container and of its account",
        &[" ContainerDisabled", " ContainerBeingDeleted"],
    ),
    (false, RAISE_FILES, &["Too many open files"]),
    (
        false,
        UNKNOWN,
        &[
            "code: 408",
            "code: 429",
            " ConditionalRequestConflict",
            " RequestTimeout",
            " OperationAborted",
            " IncompleteBody",
            " BadDigest",
            " SlowDown",
            // AWS's token and key services answer these with 400.
            "Throttling",
            " IDPCommunicationError",
            // The quoted reply has the status 409 or 412.
            LACKS,
        ],
    ),
    (
        true,
        "check that the credentials are valid, and that they and the bucket's rules allow the \
         request; reading needs the permission to list too",
        // Azure answers 409 for a blob in a batch of deletes that an immutability policy protects.
        &[
            "code: 401",
            "code: 403",
            "(code: 409)",
            " AccessDenied",
            " ExpiredToken",
            " InvalidToken",
        ],
    ),
    (true, "check the bucket's name in the URL, and the endpoint", &["code: 404", NO_BUCKET]),
    (
        true,
        "check the endpoint, the region and the bucket's settings",
        &["status code: 3", "status code: 4", "code: 501", "redirect without LOCATION"],
    ),
    (
        true,
        "check the endpoint, or set SSL_CERT_FILE to the certificate of its authority",
        &["invalid peer certificate", "received corrupt message"],
    ),
    (
        true,
        "check the directory's permissions and limits, and that its file system has hard links",
        &[
            "Permission denied",
            "Operation not permitted",
            "Operation not supported",
            "Read-only file system",
            "Not a directory",
            "File too large",
        ],
    ),
    (
        false,
        "mount its disk again, or run `ringwal consumers DIR --remove NAME` and archive the log to \
         a new prefix",
        &[GONE],
    ),
    (false, "free space on the archive's disk", &["No space left", "quota exceeded"]),
];
const UNKNOWN: &str = "check that the store is reachable and has space";
pub(crate) const LACKS: &str = "the store refused an object that it lacks";
pub(crate) const RAISE_FILES: &str = "raise the limit on open files, as with `ulimit -n`";
pub(crate) const GONE: &str = "the archive has disappeared";
pub(crate) const NO_BUCKET: &str = "the bucket or the directory was not found";

/// Whether a failure is permanent, and the next step.
pub(crate) fn classify(cause: &str) -> (bool, &'static str) {
    let kind = KINDS.iter().find(|(.., phrases)| phrases.iter().any(|it| cause.contains(it)));
    kind.map_or((false, UNKNOWN), |&(is_permanent, advice, _)| (is_permanent, advice))
}

/// An error with those of its sources that it does not quote. An HTTP client reports a refused
/// connection, an unknown host and an untrusted certificate only there.
pub(crate) fn with_sources(error: &dyn std::error::Error) -> String {
    let sources = std::iter::successors(error.source(), |it| it.source()).map(|it| it.to_string());
    sources.fold(error.to_string(), |text, source| match text.contains(&source) {
        true => text,
        false => format!("{text}: {source}"),
    })
}

pub(crate) fn without_secrets(text: &str) -> String {
    let element = |name: &str| {
        let (_, rest) = text.split_once(&format!("<{name}>"))?;
        rest.split('<').next()
    };
    let plain = text.split('<').next().unwrap_or_default();
    let words = [Some(plain), element("Code"), element("Message")].into_iter().flatten();
    let words = words.flat_map(str::split_whitespace).map(|word| match word.split_once("://") {
        Some((scheme, rest)) => {
            let rest = rest.split('?').next().unwrap_or_default();
            format!("{scheme}://{}", rest.rsplit('@').next().unwrap_or_default())
        }
        None => word.to_owned(),
    });
    // A long path must not push the reason out of the message. Other words stay whole, because a
    // caller can recognize and remove only a whole secret.
    let words = words.map(|word| match word.char_indices().nth(WORD_MAX) {
        Some((at, _)) if word.contains("://") || word.contains("/000") => {
            format!("{}...", &word[..at])
        }
        _ => word,
    });
    printable(&words.collect::<Vec<_>>().join(" "))
}

/// Shortens text from the store, and escapes its control characters.
pub(crate) fn printable(text: &str) -> String {
    let shown = text.chars().take(QUOTED_MAX).map(|c| match c {
        '"' | '\'' | '\\' => c.to_string(),
        _ => c.escape_debug().to_string(),
    });
    shown.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_of_the_store_loses_its_secrets_and_control_characters() {
        let text = "PUT https://me:secret@host/key?sig=secret failed\x1b: <?xml?><Error><Code>Denied\
                    </Code><Message>No.</Message><CanonicalRequest>secret</CanonicalRequest>";
        assert_eq!(without_secrets(text), "PUT https://host/key failed\\u{1b}: Denied No.");
    }

    #[test]
    fn a_long_prefix_does_not_hide_the_reason() {
        let path = format!("{}/log/00000000000000000001", "a".repeat(900));
        let text = format!("path {path}: GET https://host/{path} - status code: 403 Forbidden");
        assert!(classify(&without_secrets(&text)).0);
    }
}
