//! The annotation on a Namespace with which an interrupted recovery goes on. `coracle status` fails while it exists.

use apimachinery::meta::ObjectExt as _;
use backup_coverage::unfinished::{NAMESPACE_MARK, command_of};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::plan::data::DataTarget;
use crate::plan::objects::{NAMESPACE, ObjectName, ObjectSet, annotation};

/// The ID and the goal of the recovery of a whole namespace.
pub fn of_namespace(namespace: &Value) -> Option<(&str, &str)> {
    annotation(namespace, NAMESPACE_MARK).split_once(':')
}

/// A recovery of a namespace, or of one of its applications.
#[derive(Clone)]
pub struct UnfinishedRecovery {
    /// Of its annotation.
    pub key: String,
    pub id: String,
    pub command: String,
}

pub fn all_in(live: &ObjectSet, namespace: &str) -> Vec<UnfinishedRecovery> {
    let Some(object) = live.get(&ObjectName::new("", NAMESPACE, namespace)) else { return Vec::new() };
    let read = |(key, value): (&String, &Value)| {
        let command = command_of(namespace, key, value.as_str()?)?;
        let id = match key.as_str() {
            NAMESPACE_MARK => of_namespace(object)?.0.to_owned(),
            _ => serde_json::from_str::<ApplicationMark>(value.as_str()?).map(|mark| mark.id).unwrap_or_default(),
        };
        Some(UnfinishedRecovery { key: key.clone(), id, command })
    };
    object.annotations().into_iter().flatten().filter_map(read).collect()
}

/// The annotation of an application's recovery. It keeps the choice of the first run, so that a second one finishes the same goal.
#[derive(Serialize, Deserialize)]
pub struct ApplicationMark {
    pub id: String,
    pub command: String,
    /// The revision and the time of the state with the objects. `None` for the present ones.
    pub state: Option<(u64, Timestamp)>,
    pub data: DataTarget,
}

impl ApplicationMark {
    pub fn read(namespace: &Value, name: &ObjectName) -> Option<Self> {
        serde_json::from_str(annotation(namespace, &name.recovery_mark())).ok()
    }
}
