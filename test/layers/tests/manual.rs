//! Checks the manual: links resolve, also in a release, and pages describe only the present.

use std::path::{Path, PathBuf};

/// Figures and results name the commit of their measurement.
const FIGURES: [&str; 2] = ["benchmarks.md", "proof.md"];

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

/// Returns the path and text of every page.
fn pages() -> Vec<(PathBuf, String)> {
    let directory =
        std::fs::read_dir(root().join("docs")).expect("docs can be listed").flatten().map(|entry| entry.path());
    let all = directory.chain([root().join("README.md"), root().join("pkg/README.md")]);
    all.map(|path| (path.clone(), std::fs::read_to_string(&path).expect("a page can be read"))).collect()
}

/// Returns the anchors of a page's headings in GitHub's notation.
fn anchors(text: &str) -> Vec<String> {
    let headings = text.lines().filter(|line| line.starts_with('#')).map(|line| line.trim_start_matches('#').trim());
    let slug = |heading: &str| {
        let kept = heading.chars().filter(|c| c.is_alphanumeric() || matches!(c, ' ' | '-'));
        kept.map(|c| if c == ' ' { '-' } else { c.to_ascii_lowercase() }).collect()
    };
    headings.map(slug).collect()
}

fn link_targets(text: &str) -> impl Iterator<Item = &str> {
    text.split("](").skip(1).filter_map(|rest| rest.split(')').next())
}

#[test]
fn a_release_has_every_file_that_its_manual_links() {
    let release = tempfile::tempdir().expect("a temporary directory");
    let packed = std::process::Command::new(root().join("hack/package/manual")).arg(release.path()).status();
    assert!(packed.expect("the script starts").success());
    let mut left = vec![release.path().to_owned()];
    let mut broken = Vec::new();
    while let Some(path) = left.pop() {
        left.extend(std::fs::read_dir(&path).into_iter().flatten().flatten().map(|entry| entry.path()));
        if path.extension().is_some_and(|end| end == "md") {
            let text = std::fs::read_to_string(&path).expect("a page can be read");
            let files = link_targets(&text)
                .filter(|target| !target.contains(':'))
                .filter_map(|target| target.split('#').next());
            let missing = files.filter(|file| !file.is_empty() && !path.with_file_name(file).exists());
            broken.extend(missing.map(|file| format!("{}: {file}", path.display())));
        }
    }
    assert!(release.path().join("docs/reference/outage.svg").exists());
    assert!(broken.is_empty(), "add these to hack/package/manual: {broken:#?}");
}

#[test]
fn links_to_headings_resolve() {
    let mut broken = Vec::new();
    for (path, text) in pages() {
        for target in link_targets(&text) {
            let Some((file, anchor)) = target.split_once('#').filter(|_| !target.contains("://")) else { continue };
            let page = if file.is_empty() { path.clone() } else { path.with_file_name(file) };
            let found = std::fs::read_to_string(&page).is_ok_and(|text| anchors(&text).iter().any(|it| it == anchor));
            if !found {
                broken.push(format!("{}: {target}", path.display()));
            }
        }
    }
    assert!(broken.is_empty(), "broken links: {broken:#?}");
}

#[test]
fn pages_have_no_dates_and_no_commits() {
    let mut found = Vec::new();
    for (path, text) in pages().iter().filter(|(path, _)| !FIGURES.iter().any(|page| path.ends_with(page))) {
        let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '-');
        found.extend(
            words.filter(|word| is_date(word) || is_commit(word)).map(|word| format!("{}: {word}", path.display())),
        );
    }
    assert!(found.is_empty(), "history belongs in commits: {found:#?}");
}

/// Matches `2026-01-31`.
fn is_date(word: &str) -> bool {
    let parts: Vec<&str> = word.split('-').collect();
    let is_number = |text: &&str| text.bytes().all(|byte| byte.is_ascii_digit());
    parts.iter().map(|part| part.len()).eq([4, 2, 2]) && parts.iter().all(is_number)
}

/// Matches seven or more hexadecimal digits with at least one letter.
fn is_commit(word: &str) -> bool {
    let is_hex = |byte: u8| byte.is_ascii_digit() || (b'a'..=b'f').contains(&byte);
    let has = |kind: fn(&u8) -> bool| word.as_bytes().iter().any(kind);
    (7..=40).contains(&word.len())
        && word.bytes().all(is_hex)
        && has(u8::is_ascii_digit)
        && has(u8::is_ascii_alphabetic)
}

#[test]
fn dates_and_commits_are_told_from_words() {
    assert!(is_date("2026-01-31") && is_commit("7588c3c"));
    for word in ["10-42-0", "2026", "deadbeef", "1234567", "v1-37-0", "30000-32767"] {
        assert!(!is_date(word) && !is_commit(word), "{word}");
    }
}
