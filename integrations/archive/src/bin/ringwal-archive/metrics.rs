//! Files for node_exporter's textfile collector.
//!
//! The collector merges all files of a host, and drops a series that it has seen already. So each
//! series has the archive's URL as a label, and a metric has the same description in every file.

use std::fmt::Write as _;
use std::io::Write as _;
use std::path::Path;

use crate::exit::Failure;
use crate::output::one_line;

fn help(name: &str) -> &'static str {
    match name.trim_start_matches("ringwal_archive_").trim_start_matches("status_") {
        "running" => "Whether the archiver runs.",
        "failing" => "Whether an upload is being retried.",
        "archived_seq" => "The last record in the store.",
        "lag_records" => "The number of records that are not archived.",
        "lag_seconds" => "The age of the oldest record that is not archived.",
        "timeline" => "The current timeline.",
        "entries_total" => "The entries that the archiver has uploaded.",
        "bytes_total" => "The size of the entries that the archiver has uploaded.",
        "failures_total" => "The archiver's failed attempts to upload.",
        "gaps_total" => "The gaps that the archiver has recorded.",
        "healthy" => "Whether the check found no problem.",
        "written_timestamp_seconds" => "When the newest entry was written.",
        "gaps" => "The gaps in the archive.",
        "fenced" => "Whether the archive is fenced.",
        _ => "",
    }
}

/// Replaces `path` atomically with the metrics of the archive at `url`.
pub(crate) fn write(path: &Path, url: &str, metrics: &[(&str, f64)]) -> Result<(), Failure> {
    let mut text = String::new();
    let url = one_line(url).replace('\\', "\\\\").replace('"', "\\\"");
    for (name, value) in metrics {
        let kind = if name.ends_with("_total") { "counter" } else { "gauge" };
        let _infallible = writeln!(
            text,
            "# HELP {name} {}\n# TYPE {name} {kind}\n{name}{{archive=\"{url}\"}} {value}",
            help(name)
        );
    }
    // The rename would replace a device or a link such as /dev/stdout.
    match path.symlink_metadata() {
        Ok(found) if !found.is_file() => {
            let path = path.display();
            return Err(Failure::request(format!("--metrics-file {path} is not a regular file")));
        }
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            return Err(Failure::of_path("write metrics to", path, &error));
        }
        _ => {}
    }
    let temporary = path.with_added_extension(format!("{}.tmp", std::process::id()));
    let written = std::fs::File::create_new(&temporary).and_then(|mut file| {
        let written = file.write_all(text.as_bytes());
        drop(file);
        written.and_then(|()| std::fs::rename(&temporary, path))
    });
    written.map_err(|error| {
        let _ = std::fs::remove_file(&temporary);
        Failure::of_path("write metrics to", path, &error)
    })
}
