//! The file with a collection's objects.
//!
//! Each line is `KEY OBJECT` for an object's new state, or `KEY null` for its deletion. `KEY` is `namespace/name`,
//! percent-encoded, and `OBJECT` is JSON. Later lines win. A reader skips lines that a crash or a full disk cut short.

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, File};
use std::io::{self, Write as _};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use component_base::durable;
use parking_lot::Mutex;
use serde::de::IgnoredAny;

/// The file is compacted when it has doubled and grown by this much.
const GROWTH_BYTES_MIN: u64 = 256 << 10;
const DELETED: &str = "null";

/// Informers of different types for the same collection share a file. They write the same changes, so they only have to
/// take turns.
static WRITING: Mutex<()> = Mutex::new(());

/// The JSON of objects by key; `None` stands for a deletion.
pub(super) type Objects = BTreeMap<String, Option<String>>;

pub(super) struct CacheJournal {
    path: PathBuf,
    /// The size after the last compaction.
    compact_bytes: u64,
}

impl CacheJournal {
    pub fn new(path: PathBuf) -> Self {
        Self { path, compact_bytes: 0 }
    }

    /// Replaces all objects atomically.
    pub fn replace(&mut self, objects: &Objects) -> io::Result<()> {
        let _turn = WRITING.lock();
        if let Some(directory) = self.path.parent() {
            DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
        }
        self.rewrite(objects)
    }

    pub fn append(&mut self, changes: &Objects) -> io::Result<()> {
        let _turn = WRITING.lock();
        let mut file = File::options().append(true).open(&self.path)?;
        file.write_all(lines(changes).as_bytes())?;
        if file.metadata()?.len() > 2 * self.compact_bytes + GROWTH_BYTES_MIN {
            return self.rewrite(&read(&self.path)?);
        }
        file.sync_data()
    }

    fn rewrite(&mut self, objects: &Objects) -> io::Result<()> {
        let text = lines(objects);
        durable::write_private(&self.path, text.as_bytes())?;
        self.compact_bytes = text.len() as u64;
        Ok(())
    }
}

/// Each line begins with its line break, which also ends an incomplete line before it.
fn lines(objects: &Objects) -> String {
    objects.iter().flat_map(|(key, object)| ["\n", key, " ", object.as_deref().unwrap_or(DELETED)]).collect()
}

/// Reads the objects that exist after the last line.
pub(super) fn read(path: &Path) -> io::Result<Objects> {
    let bytes = fs::read(path)?;
    let mut objects = Objects::new();
    let lines = bytes.split(|byte| *byte == b'\n').filter_map(|line| std::str::from_utf8(line).ok()?.split_once(' '));
    for (key, object) in lines {
        if object == DELETED {
            objects.remove(key);
        } else if serde_json::from_str::<IgnoredAny>(object).is_ok() {
            objects.insert(key.to_owned(), Some(object.to_owned()));
        }
    }
    Ok(objects)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn objects(pairs: &[(&str, Option<&str>)]) -> Objects {
        pairs.iter().map(|(key, object)| ((*key).to_owned(), object.map(str::to_owned))).collect()
    }

    #[test]
    fn an_incomplete_line_costs_only_its_own_change() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("file");
        fs::write(&path, b"\na [1]\nb [1]\na [2\xc3").unwrap();
        CacheJournal::new(path.clone()).append(&objects(&[("b", None), ("c", Some("[3]"))])).unwrap();
        assert_eq!(read(&path).unwrap(), objects(&[("a", Some("[1]")), ("c", Some("[3]"))]));
    }

    #[test]
    fn the_file_stays_in_proportion_to_its_objects() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("file");
        let mut journal = CacheJournal::new(path.clone());
        let large = format!("{:?}", "x".repeat(100_000));
        journal.replace(&objects(&[("a", Some("[1]"))])).unwrap();
        for _ in 0..20 {
            journal.append(&objects(&[("b", Some(&large))])).unwrap();
        }
        assert!(fs::metadata(&path).unwrap().len() < 500_000);
        assert_eq!(read(&path).unwrap(), objects(&[("a", Some("[1]")), ("b", Some(&large))]));
    }
}
