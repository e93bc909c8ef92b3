//! The release archives, one for each architecture.

use std::io::{self, Read};
use std::path::{Path, PathBuf};

use component_base::release::{self, OLDEST_PEER};
use ring::digest::{Context, SHA256};

use crate::Error;

/// The name in the files of a release, the name from `uname -m`, and the number in an ELF header.
const ARCHITECTURES: [(&str, &str, u16); 2] = [("amd64", "x86_64", 62), ("arm64", "aarch64", 183)];

#[derive(Clone, Debug, Default)]
pub(crate) struct Release {
    pub archive: PathBuf,
    /// The SHA-256 of its program, which tells builds of the same version apart.
    pub digest: String,
    /// `None` for one that is unknown here. Each machine then finds out whether the program runs.
    pub architecture: Option<&'static str>,
    pub version: String,
}

/// With ring, because its assembly is fast in a build that is not optimised for speed.
fn digest(from: &mut impl Read) -> io::Result<String> {
    let mut hash = Context::new(&SHA256);
    let mut buffer = vec![0; 1 << 18];
    while let count @ 1.. = from.read(&mut buffer)? {
        hash.update(&buffer[..count]);
    }
    Ok(hex::encode(hash.finish()))
}

fn architecture_of(header: &[u8]) -> Option<&'static str> {
    let [0x7f, b'E', b'L', b'F', .., low, high] = *header.first_chunk::<20>()? else { return None };
    ARCHITECTURES.iter().find(|(.., number)| *number == u16::from_le_bytes([low, high])).map(|(name, ..)| *name)
}

impl Release {
    fn read(archive: &Path) -> Result<Self, Error> {
        let release = Self::find_program(archive).map_err(Error::file(archive))?;
        let release = release.ok_or_else(|| Error::file(archive)("this is no release archive of Coracle"))?;
        if release::Release::parse(&release.version).is_some_and(|found| found < OLDEST_PEER) {
            return Err(Error::file(archive)(format!("this program installs only Coracle {OLDEST_PEER} and later")));
        }
        Ok(release)
    }

    /// The program is `coracle-VERSION-linux-ARCHITECTURE/coracle`.
    fn find_program(archive: &Path) -> io::Result<Option<Self>> {
        let mut tar = tar::Archive::new(flate2::read::GzDecoder::new(std::fs::File::open(archive)?));
        for entry in tar.entries()? {
            let mut entry = entry?;
            let path = entry.path()?.into_owned();
            if !path.iter().skip(1).eq(["coracle"]) {
                continue;
            }
            let path = path.to_string_lossy();
            let version = path.trim_start_matches("coracle-").split_once("-linux-").unwrap_or_default().0.to_owned();
            let mut header = Vec::new();
            entry.by_ref().take(64).read_to_end(&mut header)?;
            let digest = digest(&mut header.as_slice().chain(entry))?;
            let architecture = architecture_of(&header);
            return Ok(Some(Self { archive: archive.to_owned(), digest, architecture, version }));
        }
        Ok(None)
    }

    /// Says why one cluster cannot have both.
    fn conflict(&self, other: &Self) -> Option<String> {
        let both = format!("{} and {}", self.archive.display(), other.archive.display());
        if self.architecture == other.architecture {
            return Some(format!("{both} are for the same architecture; list one archive for each"));
        }
        (self.version != other.version)
            .then(|| format!("{both} have the versions {} and {}; they must be the same", self.version, other.version))
    }
}

/// Reads the archives of a file, or returns all their problems.
pub(crate) fn read_all(archives: &[PathBuf]) -> Result<Vec<Release>, Vec<String>> {
    let mut releases: Vec<Release> = Vec::new();
    let mut problems = Vec::new();
    for archive in archives {
        match Release::read(archive) {
            Ok(release) => {
                problems.extend(releases.iter().find_map(|earlier| earlier.conflict(&release)));
                releases.push(release);
            }
            Err(error) => problems.push(error.to_string()),
        }
    }
    if problems.is_empty() { Ok(releases) } else { Err(problems) }
}

/// The release for a machine whose `uname -m` is `processor`, or the problem.
pub(crate) fn choose<'a>(releases: &'a [Release], processor: &str) -> Result<&'a Release, String> {
    let wanted = ARCHITECTURES.iter().find(|(_, uname, _)| *uname == processor).map_or(processor, |(name, ..)| name);
    let with = |architecture| releases.iter().find(|release| release.architecture == architecture);
    with(Some(wanted)).or_else(|| with(None)).ok_or_else(|| {
        let given: Vec<&str> = releases.iter().filter_map(|release| release.architecture).collect();
        format!(
            "it needs an archive for {wanted}, but the file has only {}; the key archive takes a list, with one for each \
             architecture",
            given.join(" and ")
        )
    })
}

#[cfg(test)]
#[allow(clippy::unwrap_used)] // A failed expectation is what a test is for.
mod tests {
    use super::*;

    fn program(machine: u8) -> Vec<u8> {
        [b"\x7fELF".as_slice(), &[0; 14], &[machine, 0], &[7; 100]].concat()
    }

    /// Reads archives with these versions and programs. All their names claim amd64.
    fn read(archives: &[(&str, &[u8])]) -> Result<Vec<Release>, Vec<String>> {
        let directory = tempfile::tempdir().unwrap();
        let pack = |(at, (version, program)): (usize, &(&str, &[u8]))| {
            let path = directory.path().join(format!("{at}.tar.gz"));
            let file = std::fs::File::create(&path).unwrap();
            let mut tar = tar::Builder::new(flate2::write::GzEncoder::new(file, flate2::Compression::fast()));
            let mut header = tar::Header::new_ustar();
            header.set_size(program.len() as u64);
            tar.append_data(&mut header, format!("coracle-{version}-linux-amd64/coracle"), *program).unwrap();
            tar.into_inner().unwrap().finish().unwrap();
            path
        };
        read_all(&archives.iter().enumerate().map(pack).collect::<Vec<_>>())
    }

    #[test]
    fn a_machine_gets_the_archive_whose_program_it_can_run() {
        let releases = read(&[("1.3.0", &program(183)), ("1.3.0", &program(62))]).unwrap();
        for (processor, machine) in [("x86_64", 62), ("aarch64", 183)] {
            let expected = hex::encode(ring::digest::digest(&SHA256, &program(machine)));
            assert_eq!(choose(&releases, processor).unwrap().digest, expected);
        }
        let problem = choose(&releases, "armv7l").unwrap_err();
        assert!(problem.starts_with("it needs an archive for armv7l, but the file has only arm64 and amd64"));
    }

    #[test]
    fn a_program_of_an_unknown_architecture_is_left_to_the_machine() {
        for program in [program(243).as_slice(), b"#!/bin/sh", b""] {
            assert!(choose(&read(&[("1.3.0", program)]).unwrap(), "riscv64").is_ok());
        }
    }

    #[test]
    fn archives_must_differ_in_nothing_but_the_architecture() {
        let problem = |version, machine| read(&[("1.3.0", &program(62)), (version, &program(machine))]).unwrap_err();
        assert!(problem("1.3.0", 62)[0].contains("1.tar.gz are for the same architecture"));
        assert!(problem("1.3.0-rc.1", 183)[0].contains("the versions 1.3.0 and 1.3.0-rc.1"));
        assert!(problem("0.5.0", 183)[0].contains("this program installs only Coracle"));
        assert_eq!(read_all(&["missing-1".into(), "missing-2".into()]).unwrap_err().len(), 2);
    }
}
