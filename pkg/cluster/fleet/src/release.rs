//! The release archive.

use std::io::{self, Read as _};
use std::path::Path;

use sha2::{Digest as _, Sha256};

use crate::Error;

/// The SHA-256 of the archive's program, which tells builds of the same version apart.
pub(crate) fn program_digest(archive: &Path) -> Result<String, Error> {
    let read = || -> io::Result<Option<String>> {
        let mut tar = tar::Archive::new(flate2::read::GzDecoder::new(std::fs::File::open(archive)?));
        for entry in tar.entries()? {
            let mut entry = entry?;
            if entry.path()?.iter().skip(1).eq(["coracle"]) {
                let mut hash = Sha256::new();
                io::copy(&mut entry.by_ref(), &mut hash)?;
                return Ok(Some(format!("{:x}", hash.finalize())));
            }
        }
        Ok(None)
    };
    read().map_err(Error::file(archive))?.ok_or_else(|| Error::file(archive)("this is no release archive of Coracle"))
}
