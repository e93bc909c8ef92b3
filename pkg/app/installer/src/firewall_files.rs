//! The files that the machine's own firewall loads. nft refuses a whole rule set if one included file is missing, so a
//! removal must leave them.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

/// What the service `nftables` loads on Debian and Arch, on Fedora, on Alpine, and on openSUSE.
const RULE_SETS: [&str; 4] =
    ["/etc/nftables.conf", "/etc/sysconfig/nftables.conf", "/etc/nftables.nft", "/etc/nftables/rules/main.nft"];
/// nft looks here for a relative path.
const INCLUDE_DIRECTORY: &str = "/etc";

/// Those in `directory`, which is a path without links. Every `*.nft` counts, because any unit or script may load it.
pub fn inside(directory: &Path) -> Vec<PathBuf> {
    let pattern = format!("{}/**/*.nft", glob::Pattern::escape(&directory.to_string_lossy()));
    let first = RULE_SETS.into_iter().map(PathBuf::from).chain(matching(&pattern));
    with_includes(first.collect()).into_iter().filter(|file| file.starts_with(directory)).collect()
}

/// For a file that is a link, the result has the link and its target.
fn with_includes(mut waiting: Vec<PathBuf>) -> BTreeSet<PathBuf> {
    let mut found = BTreeSet::new();
    while let Some(file) = waiting.pop() {
        let (Ok(target), Ok(bytes)) = (file.canonicalize(), fs::read(&file)) else { continue };
        let parent = file.parent().and_then(|parent| parent.canonicalize().ok());
        if found.insert(target) {
            for pattern in includes(&String::from_utf8_lossy(&bytes)) {
                waiting.extend(matching(&Path::new(INCLUDE_DIRECTORY).join(pattern).to_string_lossy()));
            }
        }
        found.extend(parent.zip(file.file_name()).map(|(parent, name)| parent.join(name)));
    }
    found
}

fn matching(pattern: &str) -> impl Iterator<Item = PathBuf> + use<> {
    glob::glob(pattern).into_iter().flatten().flatten()
}

/// The paths and patterns of the `include` statements.
fn includes(rules: &str) -> impl Iterator<Item = &str> {
    let statements = rules.lines().flat_map(|line| line.split('#').next().unwrap_or_default().split([';', '{']));
    statements.filter_map(|statement| statement.trim().strip_prefix("include")?.split('"').nth(1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn includes_are_followed_through_patterns_links_and_circles() {
        let directory = tempfile::tempdir().unwrap();
        let top = directory.path().canonicalize().unwrap();
        let at = top.display();
        let main = format!("include \"{at}/a.*\"\r\n# include \"{at}/old\"\ntable inet t {{ include \"{at}/link\"; }}");
        let circle = format!("  include\t\"{at}/main\" # again");
        for (name, text) in [("main", &*main), ("a.rules", &circle), ("old", ""), ("ports", ""), ("config.yaml", "")] {
            fs::write(top.join(name), text).unwrap();
        }
        std::os::unix::fs::symlink("ports", top.join("link")).unwrap();

        let expected = ["a.rules", "link", "main", "ports"].map(|name| top.join(name));
        assert_eq!(with_includes(vec![top.join("main")]), expected.into());
    }

    #[test]
    fn the_file_of_the_hardening_guide_counts_without_an_include() {
        let directory = tempfile::tempdir().unwrap();
        let top = directory.path().canonicalize().unwrap();
        for name in ["firewall.nft", "config.yaml"] {
            fs::write(top.join(name), "").unwrap();
        }
        assert_eq!(inside(&top), [top.join("firewall.nft")]);
    }
}
