//! Checks that the links in the Markdown files resolve, on a code host and in rustdoc.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

const RUSTDOC_LINKS: &str = "src/manual/links.md";

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

fn read(path: impl AsRef<Path>) -> String {
    fs::read_to_string(root().join(path)).unwrap()
}

pub(crate) fn markdown_files(dir: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for entry in fs::read_dir(dir).unwrap().map(Result::unwrap) {
        let name = entry.file_name().to_string_lossy().into_owned();
        if entry.file_type().unwrap().is_dir() && name != "target" && !name.starts_with('.') {
            files.extend(markdown_files(&entry.path()));
        } else if name.ends_with(".md") {
            files.push(entry.path());
        }
    }
    files
}

/// The lines outside code blocks.
fn prose(text: &str) -> impl Iterator<Item = &str> {
    let mut in_code = false;
    text.lines().filter(move |line| {
        let is_fence = line.trim_start().starts_with("```");
        in_code ^= is_fence;
        !in_code && !is_fence
    })
}

/// The anchors that a code host generates for the headings.
fn anchors(text: &str) -> Vec<String> {
    let headings = prose(text).filter(|line| line.starts_with('#'));
    let anchor = |heading: &str| {
        let title = heading.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
        title.chars().filter(|c| c.is_alphanumeric() || "-_".contains(*c)).collect()
    };
    headings.map(anchor).collect()
}

fn normalize(label: &str) -> String {
    label.split_whitespace().collect::<Vec<_>>().join(" ").to_lowercase()
}

fn definition(line: &str) -> Option<(String, String)> {
    let (label, target) = line.strip_prefix('[')?.split_once("]: ")?;
    Some((normalize(label), target.to_owned()))
}

#[derive(Default)]
struct Links {
    /// The targets of `[text](target)`.
    inline: Vec<String>,
    /// The labels of `[text][label]` and `[label]`.
    labels: Vec<String>,
    /// `[label]: target`.
    definitions: BTreeMap<String, String>,
}

fn links(text: &str) -> Links {
    let definitions = prose(text).filter_map(definition).collect();
    let mut links = Links { definitions, ..Links::default() };
    let body = prose(text).filter(|line| definition(line).is_none()).collect::<Vec<_>>().join(" ");
    let without_code: String = body.split('`').step_by(2).collect();
    for link in without_code.split('[').skip(1) {
        let Some((label, rest)) = link.split_once(']') else { continue };
        match rest.strip_prefix('(').and_then(|rest| rest.split_once(')')) {
            Some((target, _)) => links.inline.push(target.to_owned()),
            // The text of `[text][label]`.
            None if rest.is_empty() => {}
            None => links.labels.push(normalize(label)),
        }
    }
    links
}

fn is_relative(target: &str) -> bool {
    !target.contains(':')
}

/// The undefined labels and missing targets in `text`, which is the content of `file`.
fn broken_links(file: &Path, text: &str) -> Vec<String> {
    let Links { inline, labels, definitions } = links(text);
    let resolves = |target: &str| {
        let (path, anchor) = target.split_once('#').unwrap_or((target, ""));
        let path = if path.is_empty() { file.to_owned() } else { file.with_file_name(path) };
        path.exists() && (anchor.is_empty() || anchors(&read(path)).iter().any(|it| it == anchor))
    };
    let undefined = labels.iter().filter(|label| !definitions.contains_key(*label));
    let targets = inline.iter().chain(definitions.values());
    undefined.chain(targets.filter(|it| is_relative(it) && !resolves(it))).cloned().collect()
}

#[test]
fn every_relative_link_and_anchor_resolves() {
    let files = markdown_files(root());
    assert!(files.len() > 20, "{files:?}");
    for file in files {
        let broken = broken_links(&file, &read(&file));
        assert!(broken.is_empty(), "{}: {broken:?}", file.display());
    }
}

#[test]
fn missing_files_anchors_and_labels_are_detected() {
    let text = "[a](LICENSE-MIT) [b](gone.md) [c](#install) [d](#gone) [e][Known] [f][unknown] \
                `[code]` [g](https://example.org).\n\n[known]: docs/kv.md#gone\n";
    let broken = broken_links(&root().join("README.md"), text);
    assert_eq!(broken, ["unknown", "gone.md", "#gone", "docs/kv.md#gone"]);
}

#[test]
fn links_in_the_manual_have_the_same_target_in_rustdoc() {
    let rustdoc = links(&read(RUSTDOC_LINKS)).definitions;
    let modules = read("src/manual/mod.rs");
    let pages: Vec<_> = modules.lines().filter_map(|line| line.split_once(": \"")).collect();
    assert!(pages.len() > 15, "{pages:?}");
    for (_, page) in pages {
        let page = page.trim_end_matches("\",");
        let Links { inline, definitions, .. } = links(&read(Path::new("docs").join(page)));
        assert!(!inline.iter().any(|it| is_relative(it)), "{page}: use labels for {inline:?}");
        for (label, target) in definitions.iter().filter(|(_, target)| is_relative(target)) {
            let (file, anchor) = target.split_once(".md").unwrap();
            let path = format!("crate::manual::{}{anchor}", file.replace('-', "_"));
            assert_eq!(rustdoc.get(label), Some(&path), "{page}: [{label}] in {RUSTDOC_LINKS}");
        }
    }
}

#[test]
fn the_readme_links_to_every_page() {
    let linked = links(&read("README.md")).inline;
    for page in markdown_files(&root().join("docs")) {
        assert!(linked.iter().any(|target| root().join(target) == page), "{}", page.display());
    }
}
