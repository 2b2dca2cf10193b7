//! The notice about files in a log's directory that the archive does not get.

use std::time::Duration;

use ringwal::Consumers;
use tokio::time::sleep;

use crate::store::Archive;

/// The time between two searches for such files.
const SEARCH_INTERVAL: Duration = Duration::from_secs(5);
/// The most of them that a notice names.
const NAMED_FILES_MAX: usize = 8;

/// Names the files of the log's directory that are not archived, once. `entries` returns the
/// number of uploads so far.
pub(crate) fn watch_other_files(
    archive: Archive,
    consumers: Consumers,
    entries: impl Fn() -> u64 + Send + 'static,
) {
    let report = move || {
        let paths = consumers.other_files().unwrap_or_else(|error| {
            archive
                .notice(format_args!("left out: any other files, which cannot be listed: {error}"));
            Vec::new()
        });
        let named = paths.iter().take(NAMED_FILES_MAX).map(|path| format!("{path:?}"));
        let Some(mut list) = named.reduce(|list, path| format!("{list}, {path}")) else {
            return false;
        };
        if paths.len() > NAMED_FILES_MAX {
            list += &format!(" and {} more", paths.len() - NAMED_FILES_MAX);
        }
        archive.notice(format_args!("left out: other files, which no restore will have: {list}"));
        true
    };
    if report() {
        return;
    }
    // An archiver usually starts before the service writes the file that its checkpoint names.
    let mut searched_at = entries();
    tokio::spawn(async move {
        loop {
            sleep(SEARCH_INTERVAL).await;
            // A search reads the names of every shard's files, so an idle log makes none. A file
            // matters once a record or a checkpoint refers to it, and both cause an upload.
            let uploaded = entries();
            if uploaded == searched_at {
                continue;
            }
            searched_at = uploaded;
            if report() {
                return;
            }
        }
    });
}
