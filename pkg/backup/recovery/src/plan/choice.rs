//! Where the objects and the data of a recovery come from.
//!
//! The namespace keeps the choice in an annotation until the recovery ends, so a second run finishes the same goal.

use serde::{Deserialize, Serialize};

use super::backups::ObjectsFile;
use super::data::DataTarget;
use super::objects::{ObjectName, StatePoint};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ObjectSource {
    Present,
    /// A snapshot, or a step of the log.
    State(StatePoint),
    Backup(ObjectsFile),
}

/// Some applications, as one source has them.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ChosenPart {
    pub names: Vec<ObjectName>,
    pub source: ObjectSource,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Choice {
    /// Each adds the objects that the earlier ones lack.
    pub parts: Vec<ChosenPart>,
    /// The user has picked a backup or a time. Otherwise only the missing objects return.
    pub sets_back: bool,
    pub data: DataTarget,
    /// The applications that get the objects with which their returning data was saved.
    pub with_data: Vec<ChosenPart>,
}

impl Choice {
    /// Brings back what is missing.
    pub fn of_missing(parts: Vec<ChosenPart>) -> Self {
        Self { parts, sets_back: false, data: DataTarget::Newest, with_data: Vec::new() }
    }

    /// Sets back what exists.
    pub fn picked(names: &[ObjectName], source: ObjectSource, data: DataTarget) -> Self {
        Self { sets_back: true, data, ..Self::of_missing(vec![ChosenPart::new(names, source)]) }
    }
}

impl ChosenPart {
    pub fn new(names: &[ObjectName], source: ObjectSource) -> Self {
        Self { names: names.to_vec(), source }
    }
}
