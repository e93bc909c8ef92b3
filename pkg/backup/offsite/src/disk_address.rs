//! The address of a directory that takes the place of a bucket.

use std::fmt;
use std::path::{Path, PathBuf};

const SCHEME: &str = "file://";

/// `file://SERVER/DIRECTORY`, which the settings have in place of the endpoint of an S3 server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DiskAddress {
    /// The one server that mounts the disk and makes the backups. Without one, all servers mount it.
    pub server: Option<String>,
    /// It is absolute.
    pub directory: PathBuf,
}

impl DiskAddress {
    /// `None` for the endpoint of an S3 server.
    pub fn parse(endpoint: &str) -> Option<Self> {
        let rest = endpoint.strip_prefix(SCHEME)?;
        let (server, directory) = rest.split_at(rest.find('/')?);
        let server = (!server.is_empty()).then(|| server.to_owned());
        Some(Self { server, directory: Path::new(directory).components().collect() })
    }

    /// The server that has the disk, unless that is `own` or every server.
    pub fn other_server(&self, own: &str) -> Option<&str> {
        self.server.as_deref().filter(|server| *server != own)
    }
}

impl fmt::Display for DiskAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{SCHEME}{}{}", self.server.as_deref().unwrap_or_default(), self.directory.display())
    }
}
