//! The note that a cluster leaves in a folder when its backups move to another one. Old copies of the recovery file still
//! lead here.

use std::fmt;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::{Bucket, Error};

/// Surveys ignore this name.
const NOTE: &str = "moved.json";
const NOTE_BYTES_MAX: usize = 16 << 10;

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub struct MoveNote {
    /// The new folder, as `HOST/BUCKET/FOLDER`.
    pub to: String,
    pub time: Timestamp,
    /// The cluster's revision when its servers had left this folder. A backup with a higher one shows that they are back.
    pub revision: u64,
}

impl Bucket {
    pub async fn leave_move_note(&self, note: &MoveNote) -> Result<(), Error> {
        self.put(NOTE, &serde_json::to_vec(note).map_err(std::io::Error::from)?).await.map(drop)
    }

    /// `None` if the folder has no note, or has got backups since.
    pub async fn move_note(&self) -> Result<Option<MoveNote>, Error> {
        if self.list().await?.iter().all(|object| object.name != NOTE) {
            return Ok(None);
        }

        let note: MoveNote = apimachinery::json::from_slice(&self.get_start(NOTE, NOTE_BYTES_MAX).await?)
            .map_err(|why| Error::Damaged { location: self.location(NOTE), why: why.to_string() })?;
        let timelines = self.survey().await?.timelines;
        let is_back = timelines.current().iter().any(|timeline| timeline.revision > note.revision);
        Ok((!is_back).then_some(note))
    }
}

impl fmt::Display for MoveNote {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Whoever can write to the bucket must not write to the terminal.
        let to = self.to.replace(char::is_control, "\u{fffd}");
        write!(
            f,
            "the backups moved to {to} at {:.0}, and this folder has only the earlier ones. Use the recovery file that \
             `coracle backup setup` wrote then, or put the new bucket into the lines of this one that begin with #:",
            self.time
        )
    }
}
