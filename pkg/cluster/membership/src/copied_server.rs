//! A server whose store has found out that its machine is a copy of another one.
//!
//! The refusal lasts until a person ends it. Otherwise the copy would take over, with its outdated volumes, whenever the
//! original restarts.

use std::path::{Path, PathBuf};

use component_base::durable;
pub use raft::copies::{CopyFindings, REPORT_INTERVAL};
pub use raft::offline::report_copy;
use raft::offline::{StoreOwner, owner};

use crate::start_error::StartError;

pub struct CopyRefusal {
    pub owner: StoreOwner,
    /// The peer address of the machine that is the member.
    pub original: String,
}

impl CopyRefusal {
    /// The file that has the member's ID and the original's address.
    pub fn path(data_dir: &Path) -> PathBuf {
        data_dir.join("server/refused")
    }

    pub fn save(data_dir: &Path, member: u64, original: &str) -> Result<(), StartError> {
        Ok(durable::write_private(&Self::path(data_dir), format!("{member:016x} {original}\n").as_bytes())?)
    }

    /// A reset gives the server another identity, and so ends the refusal.
    pub fn find(data_dir: &Path) -> Result<Option<Self>, StartError> {
        let Some(text) = component_base::files::read_text(Self::path(data_dir))? else { return Ok(None) };
        let Some(owner) = owner(&data_dir.join("server/db"))? else { return Ok(None) };
        let original = text.trim().strip_prefix(&format!("{:016x} ", owner.member));
        Ok(original.map(|original| Self { owner, original: original.to_owned() }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_concerns_one_identity() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(dir.path().join("server")).unwrap();
        let member = raft::DataDirectory::open(&dir.path().join("server/db")).unwrap().node_id();
        for (refused, expected) in [(member, Some("192.0.2.1:2380")), (!member, None)] {
            CopyRefusal::save(dir.path(), refused, "192.0.2.1:2380").unwrap();
            assert_eq!(CopyRefusal::find(dir.path()).unwrap().map(|found| found.original).as_deref(), expected);
        }

        let file = CopyRefusal::path(dir.path());
        std::fs::remove_file(&file).and_then(|()| std::fs::create_dir(&file)).unwrap();
        assert!(CopyRefusal::find(dir.path()).is_err(), "an unreadable refusal lets the copy start");
    }
}
