//! Reads files and directories that may be missing. Any other failure is an error or a problem that names the path,
//! because a file that cannot be read must never pass for an empty one.

use std::fs::{self, DirEntry};
use std::io;
use std::path::{Path, PathBuf};

use crate::lasting::ProblemKind;

const UNREADABLE: ProblemKind = ProblemKind::standing(
    "FileUnreadable",
    "Repair that file or its disk. If the problem stays, run `systemctl restart UNIT` on that machine; its pods keep running.",
);

/// The outcome of any read of `path`, such as `File::open` or `fs::metadata`; `None` if the path is missing.
pub fn optional<T>(path: &Path, outcome: io::Result<T>) -> io::Result<Option<T>> {
    match outcome {
        Ok(found) => Ok(Some(found)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(io::Error::new(error.kind(), format!("cannot read {}: {error}", path.display()))),
    }
}

/// Like [`optional`], for a component that must go on without the file. An error gives `None`, and is a problem in the
/// status until the path is read again.
pub fn or_problem<T>(path: &Path, outcome: io::Result<T>) -> Option<T> {
    let subject = path.to_string_lossy();
    let outcome = optional(path, outcome);
    match &outcome {
        Ok(_) => UNREADABLE.end(&subject),
        Err(error) => UNREADABLE.note(&subject, format_args!("it {error}")),
    }
    outcome.ok().flatten()
}

/// The contents of a file; `None` if it is missing.
pub fn read(path: impl AsRef<Path>) -> io::Result<Option<Vec<u8>>> {
    optional(path.as_ref(), fs::read(&path))
}

/// The text of a file; `None` if it is missing. Bytes that are not UTF-8 become U+FFFD and spoil only their own word,
/// since the machine's files have no encoding. Use [`read`] for contents that are written back.
pub fn read_text(path: impl AsRef<Path>) -> io::Result<Option<String>> {
    Ok(read(path)?.map(String::from_utf8_lossy_owned))
}

/// The entries of a directory, in no order; none if it is missing.
pub fn entries(directory: impl AsRef<Path>) -> io::Result<Vec<DirEntry>> {
    let listed = fs::read_dir(&directory).and_then(Iterator::collect);
    Ok(optional(directory.as_ref(), listed)?.unwrap_or_default())
}

/// Like [`entries`], but without regular files. It does not touch the entries, which may be mounts that hang.
pub fn subdirectories(directory: impl AsRef<Path>) -> io::Result<Vec<PathBuf>> {
    let others = entries(directory)?.into_iter().filter(|entry| !entry.file_type().is_ok_and(|kind| kind.is_file()));
    Ok(others.map(|entry| entry.path()).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_is_missing_is_no_error() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("hosts");
        assert_eq!(read(&file).unwrap(), None);
        assert!(entries(&file).unwrap().is_empty());

        fs::write(&file, b"# B\xfcro\n::1 localhost\n").unwrap();
        assert_eq!(read_text(&file).unwrap().unwrap(), "# B\u{fffd}ro\n::1 localhost\n");
        assert_eq!(entries(&directory).unwrap()[0].path(), file);
        assert!(subdirectories(&directory).unwrap().is_empty());

        assert_eq!(entries(&file).unwrap_err().kind(), io::ErrorKind::NotADirectory);
        let error = read(&directory).unwrap_err().to_string();
        assert!(error.starts_with(&format!("cannot read {}: Is a directory", directory.path().display())), "{error}");
    }

    #[test]
    fn an_unreadable_file_is_a_problem_until_it_is_read() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("resolv.conf");
        let is_listed = || crate::lasting::current().iter().any(|it| it.cause.contains(&*path.to_string_lossy()));
        fs::create_dir(&path).unwrap();
        assert!(or_problem(&path, fs::read(&path)).is_none() && is_listed());

        fs::remove_dir(&path).unwrap();
        assert!(or_problem(&path, fs::read(&path)).is_none() && !is_listed());
    }
}
