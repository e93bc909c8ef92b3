//! The record of a failure: a new directory in `build/failures`, which no run removes. `hack/lib/results.sh` writes the
//! same for unit tests and scripts.

use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};
use std::{fs, io};

use crate::results::TestResult;
use crate::seeds;

/// Variable with the name of the run's directory in `build/`.
pub const WORK_DIR: &str = "CORACLE_WORK_DIR";
const MAX_NAME: usize = 100;

/// The root of the repository.
pub fn repository() -> PathBuf {
    let path = PathBuf::from(concat!(env!("CARGO_MANIFEST_DIR"), "/../../.."));
    // Many tools do not accept paths with `..`.
    path.canonicalize().unwrap_or(path)
}

/// Directory for the files of a run. It is on a real file system, because the tests cover the store.
pub fn work_dir() -> PathBuf {
    repository().join("build").join(std::env::var(WORK_DIR).unwrap_or_else(|_| "e2e".to_owned()))
}

/// Writes a record in `records`, with the logs from the test's `work_dirs`, and returns its directory.
pub(crate) fn write(records: &Path, result: &TestResult, output: &str, work_dirs: &[PathBuf]) -> io::Result<PathBuf> {
    let record = new_directory(records, &result.label.name)?;
    let facts = format!(
        "test: {}\nverdict: {}\nseed: {}\ncause: {}\nrepeat: {}\n",
        result.label.name,
        result.status.verdict(),
        seeds::last_named(&result.label.repeat).unwrap_or("none"),
        result.cause(),
        result.label.repeat
    );
    fs::write(record.join("record.txt"), facts)?;
    fs::write(record.join("output.log"), output)?;

    for directory in work_dirs {
        copy_logs(directory, &record)?;
        for host in entries(directory) {
            copy_logs(&host.path(), &record.join(host.file_name()))?;
        }
    }
    Ok(record)
}

fn new_directory(records: &Path, test: &str) -> io::Result<PathBuf> {
    let plain = |letter: char| if letter.is_ascii_alphanumeric() { letter } else { '_' };
    let name: String = test.chars().take(MAX_NAME).map(plain).collect();
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let directory = records.join(format!("{}-{name}-{}", now.as_secs(), now.subsec_nanos()));

    fs::create_dir_all(records)?;
    fs::create_dir(&directory)?;
    Ok(directory)
}

fn copy_logs(from: &Path, to: &Path) -> io::Result<()> {
    for entry in entries(from) {
        let path = entry.path();
        if path.is_file() && path.extension().is_some_and(|extension| extension == "log") {
            fs::create_dir_all(to)?;
            fs::copy(path, to.join(entry.file_name()))?;
        }
    }
    Ok(())
}

/// A test may fail before it has a directory.
fn entries(directory: &Path) -> Vec<fs::DirEntry> {
    fs::read_dir(directory).into_iter().flatten().flatten().collect()
}
