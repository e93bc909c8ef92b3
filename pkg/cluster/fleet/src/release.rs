//! The release archive.

use std::io::{self, Read};
use std::path::Path;

use ring::digest::{Context, SHA256};

use crate::Error;

/// With ring, because its assembly is fast in a build that is not optimised for speed.
fn digest(from: &mut impl Read) -> io::Result<String> {
    let mut hash = Context::new(&SHA256);
    let mut buffer = vec![0; 1 << 18];
    while let count @ 1.. = from.read(&mut buffer)? {
        hash.update(&buffer[..count]);
    }
    Ok(hex::encode(hash.finish()))
}

/// The SHA-256 of the archive's program, which tells builds of the same version apart.
pub(crate) fn program_digest(archive: &Path) -> Result<String, Error> {
    let read = || -> io::Result<Option<String>> {
        let mut tar = tar::Archive::new(flate2::read::GzDecoder::new(std::fs::File::open(archive)?));
        for entry in tar.entries()? {
            let mut entry = entry?;
            if entry.path()?.iter().skip(1).eq(["coracle"]) {
                return digest(&mut entry).map(Some);
            }
        }
        Ok(None)
    };
    read().map_err(Error::file(archive))?.ok_or_else(|| Error::file(archive)("this is no release archive of Coracle"))
}
