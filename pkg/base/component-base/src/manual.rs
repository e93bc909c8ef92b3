//! Where this installation has the manual, for messages that send the reader to one of its pages.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

static DIRECTORY: LazyLock<Option<PathBuf>> = LazyLock::new(|| find(std::env::current_exe().ok()?.parent()?));

/// Where an installation puts the manual, if `coracle` is in this directory.
pub fn beside(bin_dir: &Path) -> PathBuf {
    bin_dir.parent().unwrap_or(bin_dir).join("share/doc/coracle")
}

/// An unpacked archive has the manual in the binary's own directory. `cargo install` brings none.
fn find(bin_dir: &Path) -> Option<PathBuf> {
    [bin_dir.to_owned(), beside(bin_dir)].into_iter().find(|directory| directory.join("docs/glossary.md").is_file())
}

/// A page, by its path in the repository. It prints as the file on this machine.
#[derive(Clone, Copy, Debug)]
pub struct ManualPage(pub &'static str);

impl ManualPage {
    fn place(self, directory: Option<&Path>) -> String {
        match directory {
            Some(directory) => directory.join(self.0).display().to_string(),
            None => format!("{} in Coracle's source", self.0),
        }
    }
}

impl fmt::Display for ManualPage {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.place(DIRECTORY.as_deref()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_is_named_where_it_exists() {
        let prefix = tempfile::tempdir().unwrap();
        let page = ManualPage("docs/glossary.md");
        let place = || page.place(find(&prefix.path().join("bin")).as_deref());
        assert_eq!(place(), "docs/glossary.md in Coracle's source");

        for directory in ["share/doc/coracle", "bin"] {
            let file = prefix.path().join(directory).join(page.0);
            std::fs::create_dir_all(file.parent().unwrap()).unwrap();
            std::fs::write(&file, "").unwrap();
            assert_eq!(Path::new(&place()), file);
        }
    }
}
