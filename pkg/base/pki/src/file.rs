//! Private files and PEM.

use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::Path;

use der::pem::{self, LineEnding};
use rustls::pki_types::CertificateDer;

use crate::error::Error;

/// Encodes PEM, with 64 characters per line. A label that RFC 7468 forbids gives no text.
pub fn to_pem(label: &str, der: &[u8]) -> String {
    pem::encode_string(label, LineEnding::LF, der).unwrap_or_default()
}

pub(crate) fn certificates_pem(certs: &[CertificateDer<'_>]) -> String {
    certs.iter().map(|cert| to_pem("CERTIFICATE", cert)).collect()
}

/// Removes a file if it exists.
pub(crate) fn remove(path: &Path) -> Result<(), Error> {
    match fs::remove_file(path) {
        Err(source) if source.kind() != io::ErrorKind::NotFound => {
            Err(Error::Io { action: "remove", path: path.to_owned(), source })
        }
        _ => Ok(()),
    }
}

/// Creates `dir` and its missing parents. `dir` gets mode 0700 even if it exists.
pub(crate) fn private_dir(dir: &Path) -> Result<(), Error> {
    let error = |source| Error::Io { action: "create the directory", path: dir.to_owned(), source };
    DirBuilder::new().recursive(true).mode(0o700).create(dir).map_err(error)?;
    fs::set_permissions(dir, fs::Permissions::from_mode(0o700)).map_err(error)
}

/// Reads a file; `None` if it does not exist. If others could read it, its mode is restricted first.
pub(crate) fn read_private(path: &Path) -> Result<Option<Vec<u8>>, Error> {
    match fs::read(path) {
        Ok(bytes) => {
            let mode = fs::metadata(path).map_or(0o600, |m| m.permissions().mode());
            if mode & 0o077 != 0 {
                let source = fs::set_permissions(path, fs::Permissions::from_mode(0o600));
                source.map_err(|source| Error::Io { action: "restrict the mode of", path: path.to_owned(), source })?;
            }
            Ok(Some(bytes))
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(source) => Err(Error::Io { action: "read", path: path.to_owned(), source }),
    }
}
