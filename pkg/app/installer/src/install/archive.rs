//! An unpacked release archive, of this release or the last one.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, ensure};
use component_base::release::{OLDEST_PEER, Release};
use digest_io::IoWrapper;
use sha2::{Digest as _, Sha256};

/// Its numbers decide the order.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Version(Vec<u64>, String);

impl Version {
    pub fn new(text: &str) -> Self {
        let numbers = text.split(|sign: char| !sign.is_ascii_digit()).filter_map(|number| number.parse().ok());
        Self(numbers.collect(), text.to_owned())
    }

    pub fn release(&self) -> Option<Release> {
        Release::parse(&self.1)
    }

    pub fn of(program: &Path) -> anyhow::Result<Self> {
        let output = Command::new(program).arg("--version").output()?;
        ensure!(
            output.status.success(),
            "{}",
            String::from_utf8_lossy(&output.stderr).lines().next().unwrap_or_default()
        );
        Ok(Self::new(String::from_utf8_lossy(&output.stdout).split_whitespace().nth(1).context("it has no version")?))
    }
}

impl std::fmt::Display for Version {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str(&self.1)
    }
}

pub struct Archive {
    pub directory: PathBuf,
    pub version: Version,
    /// Those that `SHA256SUMS` names.
    pub files: Vec<String>,
}

impl Archive {
    pub fn open(directory: &Path) -> anyhow::Result<Self> {
        let directory = std::path::absolute(directory)?;
        let program = directory.join("coracle");
        ensure!(
            program.is_file(),
            "{} is missing: run install.sh from the unpacked release archive",
            program.display()
        );
        let mut files = Vec::new();
        if directory.join("SHA256SUMS").exists() {
            files = verify(&directory).with_context(|| {
                format!(
                    "the files in {} do not match the release (SHA256SUMS), so unpack the archive again",
                    directory.display()
                )
            })?;
        }

        let version = Version::of(&program).with_context(|| format!("{} does not run here", program.display()))?;
        ensure!(
            version.release().is_some_and(|release| release >= OLDEST_PEER),
            "nothing is changed: this script installs Coracle {OLDEST_PEER} and later, but the archive has version {version}"
        );
        Ok(Self { directory, version, files })
    }

    pub fn program(&self) -> PathBuf {
        self.directory.join("coracle")
    }

    pub fn read(&self, name: impl AsRef<Path>) -> anyhow::Result<Vec<u8>> {
        let file = self.directory.join(name);
        fs::read(&file).with_context(|| file.display().to_string())
    }
}

/// Returns the names of the files.
fn verify(directory: &Path) -> anyhow::Result<Vec<String>> {
    let sums = fs::read_to_string(directory.join("SHA256SUMS"))?;
    ensure!(!sums.is_empty(), "it is empty");

    let mut names = Vec::new();
    for line in sums.lines() {
        let (expected, name) = line.split_once("  ").context("a line has no checksum")?;
        let mut hash = IoWrapper(Sha256::new());
        fs::File::open(directory.join(name))
            .and_then(|mut file| std::io::copy(&mut file, &mut hash))
            .context(name.to_owned())?;
        ensure!(hex::encode(hash.0.finalize()) == expected, "{name} differs");
        names.push(name.to_owned());
    }
    Ok(names)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_ordered_by_their_numbers() {
        assert!(["0.6.1", "0.7.0", "0.10.0", "1.0.0"].map(Version::new).is_sorted());
    }
}
