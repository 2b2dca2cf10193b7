//! The contents of the published package, and the licences of its dependencies.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;
use spdx::{Expression, ParseMode};

/// The output of a cargo command on this package.
fn cargo(args: &[&str]) -> String {
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let output =
        Command::new(cargo).args(args).current_dir(env!("CARGO_MANIFEST_DIR")).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

/// The licences in deny.toml.
fn allowed() -> Vec<&'static str> {
    let (_, list) = include_str!("../../deny.toml").split_once("\nallow = [").unwrap();
    list.split_once(']').unwrap().0.split('"').skip(1).step_by(2).collect()
}

/// Whether one may use a package under some of the allowed licences.
fn is_allowed(licence: &str) -> bool {
    let expression = Expression::parse_mode(licence, ParseMode::LAX).unwrap();
    expression.evaluate(|needed| allowed().contains(&needed.to_string().as_str()))
}

#[test]
fn every_dependency_has_an_allowed_licence_and_is_from_the_registry() {
    if std::env::var_os("RINGWAL_NETWORK_TESTS").is_none() {
        let test = "every_dependency_has_an_allowed_licence_and_is_from_the_registry";
        return support::skipped!("{test}: it downloads packages; set RINGWAL_NETWORK_TESTS=1");
    }
    let metadata = cargo(&["metadata", "--locked", "--all-features", "--format-version", "1"]);
    let metadata: Value = serde_json::from_str(&metadata).unwrap();
    let packages = metadata["packages"].as_array().unwrap();
    let mut others = 0;
    // The packages of this repository have no source.
    for package in packages.iter().filter(|package| !package["source"].is_null()) {
        let name = &package["name"];
        let registry = "registry+https://github.com/rust-lang/crates.io-index";
        assert_eq!(package["source"], registry, "{name}");
        let licence = package["license"].as_str().unwrap_or_else(|| panic!("{name} has none"));
        assert!(is_allowed(licence), "{name}: {licence}");
        others += 1;
    }
    assert!(others > 50, "only {others} packages were looked at");
}

#[test]
fn a_licence_that_nobody_allowed_is_refused() {
    assert!(is_allowed("MIT/GPL-3.0"));
    assert!(!is_allowed("GPL-3.0-only"));
    assert!(!is_allowed("MIT AND GPL-3.0-only"));
}

#[test]
fn the_package_has_the_sources_and_what_a_reader_needs_and_no_tools_of_ours() {
    let files = cargo(&["package", "--list", "--allow-dirty", "--frozen"]);
    let files: Vec<&str> = files.lines().collect();
    for needed in ["src/lib.rs", "src/bin/ringwal/main.rs", "examples/ingest.rs"] {
        assert!(files.contains(&needed), "{needed} is missing");
    }
    for needed in ["README.md", "CHANGELOG.md", "LICENSE-MIT", "LICENSE-APACHE"] {
        assert!(files.contains(&needed), "{needed} is missing");
    }
    for ours in ["tests/", "scripts/", "fuzz/", "ci/", ".ci/"] {
        assert!(!files.iter().any(|file| file.starts_with(ours)), "{ours} travels");
    }
}

/// The manifests of the workspace, and those of the packages that are workspaces of their own.
fn manifests() -> Vec<(PathBuf, String)> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut dirs = vec![root.to_path_buf(), root.join("fuzz")];
    for parent in ["examples", "integrations", "scripts", "tests"] {
        dirs.extend(fs::read_dir(root.join(parent)).unwrap().map(|entry| entry.unwrap().path()));
    }
    let paths = dirs.into_iter().map(|dir| dir.join("Cargo.toml")).filter(|path| path.exists());
    let found = Vec::from_iter(paths.map(|path| (path.clone(), fs::read_to_string(path).unwrap())));
    assert!(found.len() > 10, "the manifests are not where they should be");
    found
}

#[test]
fn every_manifest_requires_the_same_compiler() {
    let required = format!("rust-version = \"{}\"", env!("CARGO_PKG_RUST_VERSION"));
    for (path, manifest) in manifests() {
        assert!(manifest.contains(&required), "{} lacks {required}", path.display());
    }
}

/// A later compiler can extend a lint, and would then refuse to build a release.
#[test]
fn no_manifest_and_no_crate_root_denies_a_lint() {
    for (path, manifest) in manifests() {
        let roots = ["src/lib.rs", "src/main.rs", "src/bin/ringwal/main.rs"];
        let roots = roots.iter().filter_map(|it| fs::read_to_string(path.with_file_name(it)).ok());
        for text in roots.chain([manifest]) {
            for level in ["\"deny\"", "\"forbid\"", "deny(", "forbid("] {
                assert!(!text.contains(level), "the package of {} has {level}", path.display());
            }
        }
    }
}
