//! Small files of a machine, which may be another one: `coracle cluster` reads them over SSH.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read as _};
use std::path::{Path, PathBuf};

pub use fleet::ReadFiles;

/// More than any parser of these files accepts.
const BYTES_MAX: u64 = 2 << 20;

/// Paths with their contents.
type Files = Vec<(PathBuf, Vec<u8>)>;

/// The [`ReadFiles`] of this machine.
pub fn local(paths: &[PathBuf]) -> io::Result<Files> {
    let mut found = Vec::new();
    for path in paths {
        let inside = match fs::read_dir(path) {
            Ok(entries) => entries.map(|entry| Ok(entry?.path())).collect(),
            Err(error) if error.kind() == ErrorKind::NotADirectory => Ok(vec![path.clone()]),
            Err(error) if error.kind() == ErrorKind::NotFound => continue,
            Err(error) => Err(error),
        };
        for file in inside.map_err(named(path))?.into_iter().filter(|file| file.is_file()) {
            let mut bytes = Vec::new();
            File::open(&file).and_then(|open| open.take(BYTES_MAX).read_to_end(&mut bytes)).map_err(named(&file))?;
            found.push((file, bytes));
        }
    }
    Ok(found)
}

fn named(path: &Path) -> impl Fn(io::Error) -> io::Error {
    move |error| io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}

/// A machine with these paths and texts.
#[cfg(test)]
pub fn pretend(files: &[(&str, &str)]) -> impl Fn(&[PathBuf]) -> io::Result<Files> + use<> {
    let files: Vec<(PathBuf, Vec<u8>)> =
        files.iter().map(|(path, text)| (path.into(), text.as_bytes().to_vec())).collect();
    move |paths| {
        let at = |path: &PathBuf| {
            let is_there = |(file, _): &&(PathBuf, _)| file == path || file.parent() == Some(path);
            files.iter().filter(is_there).cloned().collect::<Vec<_>>()
        };
        Ok(paths.iter().flat_map(at).collect())
    }
}
