//! The record of a member that has found out that its data is outdated.
//!
//! It is a file beside the log, so it outlives every restart, and goes away with the data that it is about.

use std::io;
use std::path::Path;

use component_base::durable;

use crate::directory::OpenError;

const FILE: &str = "OUTDATED";
const REPLACED: &str = "replaced";
const WENT_BACK: &str = "went-back ";

/// Why a member must not serve its data.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Verdict {
    #[error("the cluster was reset or restored without this server, so its data is outdated")]
    Replaced,
    #[error(
        "this server has gone back to older data, as after a restore of its disk: {newer_server} has writes that it lacks"
    )]
    WentBack { newer_server: String },
}

/// The verdict on the store in a directory. A file with an unknown text counts as one, too.
pub fn verdict(path: &Path) -> Result<Option<Verdict>, OpenError> {
    let file = path.join(FILE);
    let bytes = match std::fs::read(&file) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(OpenError::io(&file, error)),
    };
    Ok(Some(match String::from_utf8_lossy(&bytes).trim_end().strip_prefix(WENT_BACK) {
        Some(name) => Verdict::WentBack { newer_server: name.to_owned() },
        None => Verdict::Replaced,
    }))
}

/// Writes the verdict on the store in a directory. Durable on return.
pub fn record_verdict(path: &Path, verdict: &Verdict) -> Result<(), durable::WriteError> {
    let text = match verdict {
        Verdict::Replaced => format!("{REPLACED}\n"),
        Verdict::WentBack { newer_server } => format!("{WENT_BACK}{newer_server}\n"),
    };
    durable::write_private(&path.join(FILE), text.as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_verdict_is_read_again_and_a_damaged_one_still_counts() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path();
        assert_eq!(verdict(path).unwrap(), None);
        for written in [Verdict::Replaced, Verdict::WentBack { newer_server: "server-2".to_owned() }] {
            record_verdict(path, &written).unwrap();
            assert_eq!(verdict(path).unwrap(), Some(written));
        }

        std::fs::write(path.join(FILE), [0xff]).unwrap();
        assert_eq!(verdict(path).unwrap(), Some(Verdict::Replaced));
    }
}
