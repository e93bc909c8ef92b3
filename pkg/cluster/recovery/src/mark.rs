//! The annotation on a Namespace with which an interrupted recovery goes on. `coracle status` fails while it exists.

use apimachinery::meta::ObjectExt as _;
use backup_coverage::unfinished::{APPLICATION_MARK, NAMESPACE_MARK, command_of};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use sha2::{Digest as _, Sha256};

use crate::plan::data::DataWish;
use crate::plan::objects::{ObjectName, annotation};

/// The ID and the goal of the recovery of a whole namespace.
pub fn of_namespace(namespace: &Value) -> Option<(&str, &str)> {
    annotation(namespace, NAMESPACE_MARK).split_once(':')
}

/// The command of an unfinished recovery in the namespace, other than that with the annotation `own`.
pub fn other_command(namespace: &Value, own: &str) -> Option<String> {
    let mut others = namespace.annotations()?.iter().filter(|(key, _)| *key != own);
    others.find_map(|(key, value)| command_of(namespace.name(), key, value.as_str()?))
}

/// Keeps the choices of the first run, whose own writes would otherwise be the application's last change.
#[derive(Serialize, Deserialize)]
pub struct ApplicationMark {
    pub id: String,
    pub command: String,
    /// The revision and the time of the state with the objects. `None` for the present ones.
    pub state: Option<(u64, Timestamp)>,
    pub data: DataWish,
}

impl ApplicationMark {
    pub fn key(name: &ObjectName) -> String {
        format!("{APPLICATION_MARK}{:.16x}", Sha256::digest(name.to_string()))
    }

    pub fn read(namespace: &Value, name: &ObjectName) -> Option<Self> {
        serde_json::from_str(annotation(namespace, &Self::key(name))).ok()
    }
}
