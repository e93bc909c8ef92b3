//! Finds and reads the files of the manifests directory.

use std::fs;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};

/// The definitions of a large operator have a few megabytes.
const FILE_BYTES_MAX: u64 = 32 << 20;
/// Also ends circles of symbolic links.
const DEPTH_MAX: usize = 8;
/// A file `NAME.after-import` holds `NAME` back until the imported workloads start. Before, it would start them without data.
pub const AFTER_IMPORT: &str = "after-import";

/// A directory's content, in the order of the names.
#[derive(Debug, Default)]
pub struct ManifestListing {
    /// With the directory itself.
    pub directories: Vec<PathBuf>,
    pub files: Vec<PathBuf>,
}

/// Leaves out hidden entries, and a file `NAME` beside which there is a `NAME.skip`. A link that leads nowhere is
/// listed, so that the failure to read it is reported.
pub fn list(directory: &Path) -> io::Result<ManifestListing> {
    let mut listing = ManifestListing::default();
    add(&mut listing, directory, 0)?;
    Ok(listing)
}

fn add(listing: &mut ManifestListing, directory: &Path, depth: usize) -> io::Result<()> {
    listing.directories.push(directory.to_owned());
    let entries = component_base::files::entries(directory)?.into_iter();
    let visible = entries.filter(|entry| !entry.file_name().as_encoded_bytes().starts_with(b"."));
    let mut paths: Vec<PathBuf> = visible.map(|entry| entry.path()).collect();
    paths.sort();
    for path in paths {
        let is_manifest = path
            .extension()
            .is_some_and(|ending| ["yaml", "yml", "json"].iter().any(|one| ending.eq_ignore_ascii_case(one)));
        if path.is_dir() && depth < DEPTH_MAX {
            add(listing, &path, depth + 1)?;
        } else if is_manifest && (path.is_file() || !path.exists()) && !path.with_added_extension("skip").exists() {
            listing.files.push(path);
        }
    }
    Ok(())
}

pub fn read(file: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    fs::File::open(file)?.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)?;
    match bytes.len() as u64 > FILE_BYTES_MAX {
        true => Err(io::Error::other(format!("it is larger than {} MiB", FILE_BYTES_MAX >> 20))),
        false => Ok(bytes),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn manifests_are_found_in_order_and_can_be_skipped() {
        let directory = tempfile::tempdir().expect("a directory");
        fs::create_dir(directory.path().join("b")).expect("made");
        for name in [
            "c.json",
            "a.yaml",
            "e.YAML",
            "b/x.yml",
            ".a.yaml.swp",
            ".hidden.yaml",
            "notes.txt",
            "d.yaml",
            "d.yaml.skip",
        ] {
            fs::write(directory.path().join(name), "").expect("written");
        }
        std::os::unix::fs::symlink("nowhere", directory.path().join("f.yaml")).expect("a link");
        assert_eq!(
            list(directory.path()).expect("readable").files,
            ["a.yaml", "b/x.yml", "c.json", "e.YAML", "f.yaml"].map(|name| directory.path().join(name))
        );
    }
}
