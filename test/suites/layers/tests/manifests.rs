//! Checks the manifests against the code: every dependency is used, and no unit test is switched off.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Dependencies that a crate needs although its code never names them.
const UNNAMED: &[(&str, &str, &str)] =
    &[("test/suites/conformance", "k8s-openapi", "chooses the API version for kube")];

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..")
}

/// The path and text of each file that matches a pattern of git.
fn files(pattern: &str) -> Vec<(String, String)> {
    let arguments = ["ls-files", "--cached", "--others", "--exclude-standard", pattern];
    let output = Command::new("git").args(arguments).current_dir(root()).output().expect("git runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let read = |path: &str| Some((path.to_owned(), fs::read_to_string(root().join(path)).ok()?));
    String::from_utf8_lossy(&output.stdout).lines().filter_map(read).collect()
}

/// The directory and manifest of each crate.
fn crates() -> impl Iterator<Item = (String, String)> {
    files("*/Cargo.toml").into_iter().map(|(path, manifest)| (path.replace("/Cargo.toml", ""), manifest))
}

/// The code of a crate, with the modules that it borrows through a `path` attribute.
fn sources(directory: &str) -> Vec<String> {
    let mut sources = Vec::new();
    for (path, code) in files(&format!("{directory}/*.rs")) {
        for module in code.lines().filter_map(|line| line.strip_prefix("#[path = \"")?.strip_suffix("\"]")) {
            let pattern = Path::new(&path).with_file_name(module.replace("/mod.rs", "/*.rs"));
            sources.extend(files(&pattern.to_string_lossy()).into_iter().map(|(_, code)| code));
        }
        sources.push(code);
    }
    sources
}

/// The keys of all tables of dependencies. Our manifests have one on each line.
fn dependencies(manifest: &str) -> impl Iterator<Item = &str> {
    let tables = manifest.split("\n[").filter_map(|table| table.split_once("]\n"));
    let lines = tables.filter(|(name, _)| name.ends_with("dependencies")).flat_map(|(_, body)| body.lines());
    lines.filter(|line| line.starts_with(char::is_alphabetic)).filter_map(|line| line.split([' ', '.']).next())
}

/// Whether a path outside of comments starts with the dependency's name.
fn uses(code: &str, dependency: &str) -> bool {
    let name = dependency.replace('-', "_");
    code.match_indices(&name).any(|(at, _)| {
        let before = code[..at].rsplit('\n').next().unwrap_or_default().trim_start();
        let after = &code[at + name.len()..];
        let is_first = !before.trim_end_matches("::").ends_with(|c: char| c.is_alphanumeric() || c == '_');
        let is_path = after.starts_with("::") || before.ends_with("use ") && after.starts_with([';', ' ']);
        is_first && is_path && !before.starts_with("//")
    })
}

#[test]
fn crates_use_their_dependencies() {
    let mut unused = Vec::new();
    for (directory, manifest) in crates() {
        let sources = sources(&directory);
        for dependency in dependencies(&manifest) {
            let is_excused = UNNAMED.iter().any(|(user, name, _)| *user == directory && *name == dependency);
            if !is_excused && !sources.iter().any(|code| uses(code, dependency)) {
                unused.push(format!("{directory}: {dependency}"));
            }
        }
    }
    assert!(unused.is_empty(), "remove these dependencies: {unused:#?}");
}

#[test]
fn each_dependency_of_the_workspace_has_a_user() {
    let workspace = fs::read_to_string(root().join("Cargo.toml")).unwrap();
    let mut unused: Vec<&str> = dependencies(&workspace).collect();
    assert!(unused.contains(&"tokio"));
    for (_, manifest) in crates() {
        unused.retain(|name| dependencies(&manifest).all(|used| used != *name));
    }
    assert!(unused.is_empty(), "remove these dependencies from Cargo.toml: {unused:?}");
}

/// `test = false` saves a second compilation of a crate without unit tests.
#[test]
fn no_unit_test_is_switched_off() {
    for (directory, _) in crates().filter(|(_, manifest)| manifest.contains("\ntest = false")) {
        for (path, code) in files(&format!("{directory}/src/*.rs")) {
            let has_tests = code.contains("#[test]") || code.contains("#[tokio::test");
            assert!(!has_tests, "the tests of {path} never run: remove `test = false` from the manifest");
        }
    }
}

#[test]
fn uses_are_told_from_similar_names() {
    for code in ["use http_body::Body;", "f(::http_body::X)", "pub use http_body;", "use http_body as body;"] {
        assert!(uses(code, "http-body"), "{code}");
    }
    for code in ["use http_body_util::Full;", "hyper::http_body::X", "my_http_body::X", "x\n  // http_body::X"] {
        assert!(!uses(code, "http-body"), "{code}");
    }
}
