//! Checks the manual: links resolve, also in a release, pages describe only the present, and guides teach by example.

use std::path::{Path, PathBuf};

use testkit::examples::examples;

/// Figures and results name the commit of their measurement.
const FIGURES: [&str; 2] = ["benchmarks.md", "proof.md"];
/// Terms of our own that only the reference explains, and words for which users know a better one.
const NOT_IN_GUIDES: &str = "acknowledge, address list, claim, disarm, epoch, guard, line of backups, lineage, locked out, \
    log archive, lossy, peer check, promote, promotion, protected path, rehearsal, segment, set aside, silent, stamp, \
    suspected, the gateway, virtual address, volumeoperation";

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..")
}

/// Returns the path and text of every page.
fn pages() -> Vec<(PathBuf, String)> {
    let list = |name| std::fs::read_dir(root().join(name)).expect("docs can be listed").flatten();
    let files = list("docs").chain(list("docs/reference")).map(|entry| entry.path()).filter(|path| path.is_file());
    let all = files.chain([root().join("README.md"), root().join("pkg/README.md")]);
    all.map(|path| (path.clone(), std::fs::read_to_string(&path).expect("a page can be read"))).collect()
}

/// The README and the pages outside the reference, by their paths from the root. The glossary is for look-up.
fn guides() -> Vec<(String, String)> {
    let name_of = |path: &Path| path.strip_prefix(root()).expect("a page is in the tree").display().to_string();
    let markdown = pages().into_iter().filter(|(path, _)| path.extension().is_some_and(|end| end == "md"));
    let is_guide = |name: &str| !["docs/reference/", "docs/glossary", "pkg/"].iter().any(|it| name.starts_with(it));
    markdown.map(|(path, text)| (name_of(&path), text)).filter(|(name, _)| is_guide(name)).collect()
}

/// Returns a page without its fenced blocks and the targets of its links.
fn prose(text: &str) -> String {
    let outside: String = text.split("\n```").step_by(2).collect();
    link_targets(&outside).fold(outside.clone(), |rest, target| rest.replace(&format!("]({target})"), ""))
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
fn each_guide_has_an_example_for_every_100_words() {
    let mut sparse = Vec::new();
    for (name, text) in guides() {
        let words = prose(&text).split_whitespace().filter(|word| word.contains(char::is_alphanumeric)).count();
        let count = examples(&text).iter().filter(|example| example.language != "text").count();
        println!("{name}: {words} words, {count} examples");
        if words > 100 * count {
            sparse.push(name);
        }
    }
    assert!(sparse.is_empty(), "add examples, or move rules to the reference: {sparse:#?}");
}

#[test]
fn guides_need_at_most_twelve_terms() {
    let glossary = std::fs::read_to_string(root().join("docs/glossary.md")).expect("the glossary can be read");
    let terms = glossary.lines().filter(|line| line.starts_with("| ")).skip(1).count();
    assert!((1..=12).contains(&terms), "the glossary has {terms} terms");

    let mut found = Vec::new();
    for (name, text) in guides() {
        let without_code: String = prose(&text).replace("Gateway API", "").split('`').step_by(2).collect();
        let words = without_code.to_lowercase().replace(|c: char| !c.is_alphanumeric(), " ");
        let is_used =
            |term: &&str| ["", "s", "d", "es", "ed"].iter().any(|end| words.contains(&format!(" {term}{end} ")));
        found.extend(NOT_IN_GUIDES.split(", ").filter(is_used).map(|term| format!("{name}: {term}")));
    }
    assert!(found.is_empty(), "use a standard word, or one of the glossary: {found:#?}");
}

/// A scenario fails if it leaves out a block of its pages, but it cannot know of a new page.
#[test]
fn a_scenario_names_each_page_with_commands() {
    let mut untested = Vec::new();
    for (path, text) in pages() {
        if examples(&text).iter().any(|example| example.language == "sh") {
            let name = path.strip_prefix(root()).expect("a page is in the tree");
            let mut grep = std::process::Command::new("grep");
            grep.args(["-rqF", &format!("\"{}\"", name.display())]).arg(root().join("test/suites/e2e/src/hosts"));
            if name.starts_with("docs/reference") || !grep.status().expect("grep starts").success() {
                untested.push(name.to_owned());
            }
        }
    }
    assert!(untested.is_empty(), "no scenario runs the sh blocks of {untested:#?}");
}

#[test]
fn pages_have_no_dates_and_no_commits() {
    let mut found = Vec::new();
    for (path, text) in pages().iter().filter(|(path, _)| !FIGURES.iter().any(|page| path.ends_with(page))) {
        // The output of commands has times and hashes.
        let text = prose(text);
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

/// A bare path leads nowhere on an installed machine.
#[test]
fn messages_name_existing_pages_through_manual_page() {
    let mut grep = std::process::Command::new("grep");
    grep.args(["-rnE", r"docs/[a-z0-9/-]+\.md", "--include=*.rs", "--exclude=manual.rs", "--exclude=*tests.rs", "pkg"]);
    let found = String::from_utf8(grep.current_dir(root()).output().expect("grep starts").stdout).expect("text");
    let page_in = |line: &str| Some(root().join(line.split_once("ManualPage(\"")?.1.split('"').next()?));
    // The exceptions are comments, and a test that reads its page.
    let messages = found.lines().filter(|line| !line.contains("//") && !line.contains("features.md"));
    let (right, wrong): (Vec<_>, Vec<_>) = messages.partition(|line| page_in(line).is_some_and(|page| page.is_file()));
    assert!(!right.is_empty() && wrong.is_empty(), "use ManualPage, with a page that exists: {wrong:#?}");
}
