//! The installed manual. A list beside it names its files, so that an upgrade and the removal touch no others.

use std::fs;
use std::path::{Component, Path, PathBuf};

use anyhow::Context as _;
pub use component_base::manual::beside;
use component_base::{durable, files};

use super::bundle;
use crate::{PROGRAMS, remove_file};

const LIST: &str = "FILES";

/// Every file of the archive belongs to the manual, except for the programs and the units.
fn is_page(name: &str) -> bool {
    let is_program = PROGRAMS.contains(&name) || name == "install.sh" || Path::new(name).starts_with(bundle::DIRECTORY);
    stays_inside(name) && !is_program && !name.ends_with(".service")
}

fn stays_inside(name: &str) -> bool {
    !name.is_empty() && Path::new(name).components().all(|part| matches!(part, Component::Normal(_)))
}

/// Replaces the manual in `target` by that of an unpacked archive, which has `files`.
pub fn install(archive: &Path, files: &[String], target: &Path) -> anyhow::Result<()> {
    remove(target)?;
    let pages = Vec::from_iter(files.iter().map(String::as_str).filter(|name| is_page(name)));
    if pages.is_empty() {
        return Ok(());
    }

    // The list comes first, so that it also covers an interrupted copy.
    put(&target.join(LIST), (pages.join("\n") + "\n").as_bytes())?;
    for page in pages {
        put(&target.join(page), &fs::read(archive.join(page)).context(page.to_owned())?)?;
    }
    Ok(())
}

fn put(file: &Path, contents: &[u8]) -> anyhow::Result<()> {
    let directory = file.parent().unwrap_or(file);
    fs::create_dir_all(directory).with_context(|| directory.display().to_string())?;
    Ok(durable::write(file, 0o644, contents)?)
}

/// Removes the listed files, and the directories that are empty then.
pub fn remove(target: &Path) -> anyhow::Result<()> {
    let Some(list) = files::read_text(target.join(LIST))? else { return Ok(()) };
    for name in list.lines().filter(|name| stays_inside(name)).chain([LIST]).map(PathBuf::from) {
        remove_file(&target.join(&name))?;
        for directory in name.ancestors().skip(1) {
            let _ = fs::remove_dir(target.join(directory));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn install_archive(names: &[&str], target: &Path) {
        let archive = tempfile::tempdir().unwrap();
        for name in names {
            put(&archive.path().join(name), b"text").unwrap();
        }
        install(archive.path(), &Vec::from_iter(names.iter().map(|name| (*name).to_owned())), target).unwrap();
    }

    fn tree(top: &Path) -> Vec<String> {
        let paths = glob::glob(&format!("{}/**/*", top.display())).unwrap();
        paths.map(|path| path.unwrap().strip_prefix(top).unwrap().display().to_string()).collect()
    }

    #[test]
    fn an_upgrade_replaces_the_pages_and_the_removal_leaves_only_the_files_of_others() {
        let prefix = tempfile::tempdir().unwrap();
        let target = prefix.path().join("doc");
        install_archive(&["coracle", "coracle-agent.service", "programs/bin/nft", "docs/old/a.md"], &target);
        assert_eq!(tree(&target), ["FILES", "docs", "docs/old", "docs/old/a.md"]);

        install_archive(&["install.sh", "README.md", "docs/b.md"], &target);
        assert_eq!(tree(&target), ["FILES", "README.md", "docs", "docs/b.md"]);
        remove(&target).unwrap();
        assert!(!target.exists());

        install_archive(&["docs/b.md"], &target);
        put(&target.join("docs/notes.txt"), b"").unwrap();
        put(&prefix.path().join("outside"), b"").unwrap();
        put(&target.join(LIST), b"docs/b.md\n../outside\n\n").unwrap();
        remove(&target).unwrap();
        assert_eq!(tree(prefix.path()), ["doc", "doc/docs", "doc/docs/notes.txt", "outside"]);
    }
}
