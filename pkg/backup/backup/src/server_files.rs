//! Tells Coracle's files in a server's directory from those of the user, such as manifests and audit policies. The user's
//! files stay in their place during a join or a restore.

use std::fs;
use std::path::Path;

use component_base::durable;
use raft::offline;

use crate::Error;

/// The file with the server token, in a snapshot and in a server's directory.
pub const TOKEN: &str = "token";
/// The file in a server's directory with the settings of the snapshot, until the first start.
pub const SETTINGS: &str = "settings.json";

const OWN: &[&str] = &[
    "before-restore",
    "cluster-settings",
    "cluster-settings-unset",
    "db",
    "dropped.json",
    "identity",
    "joining",
    "last-known",
    "lost+found",
    "refused",
    "reset-flag",
    "settings.json",
    "tls",
    "token",
];
const OWN_PREFIXES: [&str; 2] = ["db.", "db-old-"];

/// Whether `path` lies directly in a server's directory, and Coracle has not written it.
pub(crate) fn is_of_user(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    !is_own(&name) && path.parent().is_some_and(|parent| parent.ends_with("server"))
}

/// Whether Coracle writes a file of this name into a server's directory.
pub(crate) fn is_own(name: &str) -> bool {
    OWN.contains(&name) || OWN_PREFIXES.iter().any(|prefix| name.starts_with(prefix)) || durable::is_temporary(name)
}

/// Reads a store. It also returns the damage, if only a part could be read.
pub(crate) fn read_or_salvage(db: &Path) -> Result<(offline::OfflineStore, Option<String>), Error> {
    match offline::read(db) {
        Err(raft::OpenError::Corrupt { path, detail }) => {
            Ok((offline::salvage(db)?, Some(format!("{}: {detail}", path.display()))))
        }
        read => Ok((read?, None)),
    }
}

/// Every server creates an empty directory for manifests.
pub(crate) fn is_empty_directory(path: &Path) -> bool {
    !path.is_symlink() && fs::read_dir(path).is_ok_and(|mut entries| entries.next().is_none())
}
